// This file defines the response of GET /status.

package model

import "time"

// PublicStatus is the state of deployments for anonymous callers. It contains no names.
type PublicStatus struct {
	State       string          `json:"state"`
	Stage       Phase           `json:"stage,omitempty"`
	Convergence Convergence     `json:"boot_convergence,omitempty"`
	SHA         string          `json:"sha,omitempty"`
	Modules     *int            `json:"modules,omitempty"`
	CheckedMS   *int64          `json:"target_checked_ms_ago,omitempty"` // the time since this node last read the live revision from PostgreSQL
	Receipts    []PublicReceipt `json:"receipts,omitempty"`
}

// PublicReceipt is a finished deployment.
type PublicReceipt struct {
	SHA          string       `json:"sha"`
	State        State        `json:"state"`
	Modules      int          `json:"modules"`
	Nodes        []PublicNode `json:"nodes"`
	DurationMS   int64        `json:"duration_ms"`
	PushToLiveMS *int64       `json:"push_to_live_ms,omitempty"`
	CompletedAt  time.Time    `json:"completed_at"`
}

// PublicNode is one node's progress in a deployment, as shown to anonymous callers.
type PublicNode struct {
	Position int         `json:"position"` // the node's place in the order of deployment; 1 is the canary
	State    NodeOutcome `json:"state,omitempty"`
}
