// This file defines the report that a participant gives about itself.

package model

import (
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
)

// Convergence says whether a node has loaded the live revision.
type Convergence string

// These are the values of Convergence.
const (
	ImageOnly  Convergence = "image_only" // nothing was ever deployed
	Converging Convergence = "converging"
	Converged  Convergence = "converged"
	Degraded   Convergence = "degraded" // the last attempt failed, and the node keeps retrying
)

// TransactionState is a node's progress in the current deployment.
type TransactionState string

// The states of a transaction.
const (
	Prepared             TransactionState = "prepared"
	Applying             TransactionState = "applying"
	Verifying            TransactionState = "verifying" // applied, and not yet verified
	Verified             TransactionState = "verified"
	TransactionCommitted TransactionState = "committed"
	// Unknown means that the node has committed, but its token for the deployment has expired. Only
	// PostgreSQL can tell whether the deployment went live.
	Unknown     TransactionState = "unknown"
	RollingBack TransactionState = "rolling_back"
)

// Report is a node's own description of its deployment state.
type Report struct {
	Incarnation fsm.IncarnationID `json:"incarnation"`
	Build       string            `json:"build"`
	ABI         string            `json:"abi"`
	Allow       bundle.Allowlist  `json:"allow"`
	Coordinates bool              `json:"coordinates"` // whether the node's configuration lets it run the coordinator role
	Revision    bundle.Digest     `json:"revision"`
	Convergence Convergence       `json:"convergence"`
	Transaction TransactionState  `json:"transaction,omitempty"`
	Ready       bool              `json:"ready"`
	Reason      string            `json:"reason,omitempty"` // why it is not ready

	// Only a daemon that is configured for rolling deployments reports these fields.
	Image bundle.Digest `json:"image,omitempty"` // the digest of the daemon's executable
	// NotServing lists the daemon's failing readiness checks. Being drained does not count as a failure.
	NotServing string `json:"not_serving,omitempty"`
	Applied    uint64 `json:"applied_index,omitempty"`
}
