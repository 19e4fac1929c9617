// This file defines the API documents of the audit log.

package model

import (
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// AuditList is the response of GET /v1/cluster/audit. It lists the newest entry first.
type AuditList struct {
	APIVersion string       `json:"apiVersion"`
	Kind       string       `json:"kind"`
	Entries    []AuditEntry `json:"entries"`
	Next       int64        `json:"next,omitzero"` // pass this as the parameter "before" to get the next page
	// Incomplete, if set, says why the full audit log is unavailable. The list then has only the entries
	// that this node has not yet written to PostgreSQL.
	Incomplete string `json:"incomplete,omitempty"`
}

// AuditEntry is one administrative action.
type AuditEntry struct {
	Seq     int64     `json:"seq,omitzero"` // 0 while the entry is only in a node's local file, and not yet in PostgreSQL
	At      time.Time `json:"at"`
	Actor   string    `json:"actor"`
	Action  string    `json:"action"`
	Target  string    `json:"target"`
	Outcome string    `json:"outcome"` // accepted, refused or unknown
	Detail  string    `json:"detail,omitempty"`
	Node    string    `json:"node"`
	Epoch   fsm.Epoch `json:"epoch"`
}
