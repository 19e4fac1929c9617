// This file defines the API documents of the audit log.

package model

import (
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// AuditList is GET /v1/cluster/audit, newest entry first.
type AuditList struct {
	APIVersion string       `json:"apiVersion"`
	Kind       string       `json:"kind"`
	Entries    []AuditEntry `json:"entries"`
	Next       int64        `json:"next,omitzero"` // give it as "before" for the next page
	// Incomplete says why only the entries that wait on this node are shown.
	Incomplete string `json:"incomplete,omitempty"`
}

// AuditEntry is one administrative action.
type AuditEntry struct {
	Seq     int64     `json:"seq,omitzero"` // 0 while it waits in a node's local file
	At      time.Time `json:"at"`
	Actor   string    `json:"actor"`
	Action  string    `json:"action"`
	Target  string    `json:"target"`
	Outcome string    `json:"outcome"` // accepted, refused or unknown
	Detail  string    `json:"detail,omitempty"`
	Node    string    `json:"node"`
	Epoch   fsm.Epoch `json:"epoch"`
}
