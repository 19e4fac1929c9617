// This file defines the requests and responses of the routes for runs and agents.

package model

import (
	"time"
)

// AgentState sums up whether an agent takes work.
type AgentState string

// These are the states of an agent. If several apply, the first one is reported.
const (
	AgentQuarantined AgentState = "quarantined" // gets no jobs until an operator releases it
	AgentAway        AgentState = "away"        // it is disconnected, or has been silent for AgentSilence
	AgentClosing     AgentState = "closing"     // its process is stopping
	AgentDraining    AgentState = "draining"    // finishes its running jobs and gets no new ones
	AgentReady       AgentState = "ready"
)

// AgentInfo is an agent as the daemons know it.
type AgentInfo struct {
	ID               string       `json:"id"` // the ID in its certificate
	State            AgentState   `json:"state"`
	Node             string       `json:"node,omitempty"` // the daemon to which it is connected
	Slots            int          `json:"slots"`
	Held             int          `json:"held"` // the number of its active leases
	Labels           []string     `json:"labels"`
	Features         []string     `json:"features,omitempty"` // labels that the agent adds by itself
	Pool             string       `json:"pool,omitempty"`     // the pool whose jobs the agent takes; it takes no others
	Trusted          bool         `json:"trusted,omitempty"`  // whether it may receive the secrets that the fleet stores
	Build            string       `json:"build,omitempty"`
	Session          string       `json:"session"` // identifies the agent's process
	Unaccepted       int          `json:"unaccepted"`
	FirstSeen        time.Time    `json:"first_seen"`
	LastSeen         time.Time    `json:"last_seen"`
	DrainRequestedAt *time.Time   `json:"drain_requested_at,omitempty"`
	QuarantinedAt    *time.Time   `json:"quarantined_at,omitempty"`
	QuarantineReason string       `json:"quarantine_reason,omitempty"`
	Leases           []AgentLease `json:"leases,omitempty"` // the agent's active leases; filled in only by GET /v1/agents/{id}
}

// AgentLease is a lease that an agent holds.
type AgentLease struct {
	ID         string     `json:"id"`
	Run        string     `json:"run"`
	Job        string     `json:"job"` // the job's name
	Attempt    int        `json:"attempt"`
	LeasedAt   time.Time  `json:"leased_at"`
	AcceptedAt *time.Time `json:"accepted_at,omitempty"`
	ExpiresAt  time.Time  `json:"expires_at"`
	Note       string     `json:"note,omitempty"`
}

// AgentDocument is the response of GET /v1/agents/{id}, and of the routes that change an agent.
type AgentDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	AgentInfo
}

// AgentListDocument is the response of GET /v1/agents, sorted by ID.
type AgentListDocument struct {
	APIVersion string      `json:"apiVersion"`
	Kind       string      `json:"kind"`
	Agents     []AgentInfo `json:"agents"`
}

// AgentRequest is the optional body of the routes that change an agent.
type AgentRequest struct {
	Reason string `json:"reason,omitempty"`
}

// SourceDocument is the response of POST /v1/sources.
type SourceDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Digest     string `json:"digest"`  // the value for RunSpec.Source
	Size       int64  `json:"size"`    // the size of the stored, compressed archive in bytes
	Entries    int    `json:"entries"` // files, directories and links
	Bytes      int64  `json:"bytes"`   // the unpacked size of all files
}

// ArtifactListDocument is the response of GET /v1/runs/{id}/artifacts, in the order of the jobs.
type ArtifactListDocument struct {
	APIVersion string     `json:"apiVersion"`
	Kind       string     `json:"kind"`
	Artifacts  []Artifact `json:"artifacts"`
}

// These are the headers and the trailer of a log response.
const (
	LogOffsetHeader  = "Forgeyard-Log-Offset"  // the position of the body's first byte in the attempt's log
	LogAttemptHeader = "Forgeyard-Log-Attempt" // the attempt that the log belongs to
	LogShortTrailer  = "Forgeyard-Log-Short"   // the attempt has finished, but more of its log may arrive
)

// RunDocument is the response of POST /v1/runs, GET /v1/runs/{id} and POST /v1/runs/{id}/cancel.
type RunDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Run
}

// RunListDocument is the response of GET /v1/runs, newest run first.
type RunListDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Runs       []Run  `json:"runs"`
	Next       string `json:"next,omitempty"` // the value of "after" for the next page
}

// CancelRequest is the optional body of POST /v1/runs/{id}/cancel.
type CancelRequest struct {
	Job    string `json:"job,omitempty"` // name of the one job to cancel; "" means the whole run
	Reason string `json:"reason,omitempty"`
}
