// This file defines the proxy state that applies to the whole host instead of one environment.

package routes

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Readiness is a host's response at model.ReadyPath. The numeric values must never change, because the
// keeper and its proxy may run different Forgeyard versions.
type Readiness int32

// These are the values of Readiness. Only Ready is answered with the HTTP status 200.
const (
	Ready    Readiness = 0
	Starting Readiness = 1
	Stopping Readiness = 2
	Degraded Readiness = 3 // this host cannot serve an environment, but other hosts can
)

// String returns the body of the response to a readiness check.
func (r Readiness) String() string {
	switch r {
	case Ready:
		return "ready"
	case Starting:
		return "starting"
	case Stopping:
		return "stopping"
	}
	return "degraded"
}

// HostState holds the settings that apply to all environments.
type HostState struct {
	Readiness Readiness       `json:"readiness,omitempty"`
	Balancers model.Balancers `json:"balancers,omitzero"`
	Relay     Relay           `json:"relay,omitzero"`
}

// Relay is what the proxy needs to pass visitors to other hosts, and to accept theirs. The keeper stores its JSON.
type Relay struct {
	Key []byte `json:"key"` // this host's private X25519 key
	wire.Directory
}

// BalancedFor is how long a host counts as being behind a balancer after a readiness check.
const BalancedFor = time.Minute

// PortName identifies what a public port serves. It is HTTPPort, HTTPSPort or the name of an environment.
type PortName string

// All domains of a host share these two ports.
const (
	HTTPPort  PortName = "http"
	HTTPSPort PortName = "https"
)

// Shared reports whether the port serves the domains of all environments.
func (n PortName) Shared() bool { return n == HTTPPort || n == HTTPSPort }
