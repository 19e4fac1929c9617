// Package provider defines how a rolling deployment replaces a daemon's process. A provider is an external program, so it keeps running
// while daemons restart. docs/reference/upgrades.md describes the contract, and systemd.sh implements it for systemd.
package provider

import (
	"context"
	"strings"

	"github.com/forgeyard/forgeyard/fsm"
)

// Provider replaces the binaries of daemons. Every method must be safe to call again. Stage and Replace must
// reject a stale request, meaning that the provider has seen a higher (Generation, Epoch) for that node.
type Provider interface {
	// Stage makes the daemon binary in Request.File available to the node, and keeps a copy of the binary that the node runs now.
	Stage(context.Context, Request) error
	// Replace restarts the node on a binary that Stage has delivered or kept. It does nothing if the node already runs that binary.
	Replace(context.Context, Request) error
	// Observe returns the state of the node's process, and the digest of its binary.
	Observe(context.Context, Request) (Observation, error)
}

// Request is the argument of every call to a provider. The fields Deployment, Node and Step together identify a request.
type Request struct {
	Deployment string         `json:"deployment"`
	Node       fsm.NodeID     `json:"node"`
	Step       string         `json:"step"`
	Name       string         `json:"name"` // the node's name
	Host       string         `json:"host"` // the host of the node's advertised cluster address
	Generation fsm.Generation `json:"generation"`
	Epoch      fsm.Epoch      `json:"epoch"`
	Image      string         `json:"image"`          // SHA-256 in hex
	File       string         `json:"file,omitempty"` // the path of the daemon binary; set only for Stage, and valid until Stage returns
}

// State is the state of a node's process.
type State string

// These are the states of a process.
const (
	Running  State = "running"
	Changing State = "changing" // it is being stopped or started
	Stopped  State = "stopped"
)

// Observation is the response of Observe.
type Observation struct {
	State  State  `json:"state"`
	Image  string `json:"image,omitempty"`  // the SHA-256 of a running process's executable, in hex
	Detail string `json:"detail,omitempty"` // why a stopped process has stopped
}

// Open returns the provider that the setting deploy.provider names; nil for "".
func Open(setting string) Provider {
	if socket, ok := strings.CutPrefix(setting, "unix://"); ok {
		return supervisor{socket}
	}
	if setting == "" {
		return nil
	}
	return executable{setting}
}
