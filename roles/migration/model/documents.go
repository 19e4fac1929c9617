// Package model has the documents of the routes of migrations.
package model

import (
	"time"
)

// Kind says what a migration step does.
type Kind string

// The kinds of step.
const (
	// Backfill changes rows. It starts by itself once every member's build has the step.
	Backfill Kind = "backfill"
	// Contract drops schema that only older binaries need. It waits until every member has the step, and also for `forgeyard migrate up`.
	Contract Kind = "contract"
)

// State is the state of a step.
type State string

// The states of a step.
const (
	Done    State = "done"
	Running State = "running" // nothing blocks the step
	Queued  State = "queued"  // the step waits for an earlier one
	Ready   State = "ready"   // a contract step that waits only for `forgeyard migrate up`
	Blocked State = "blocked"
	Failing State = "failing" // its last try failed; it is retried
)

// Progress is a step's row in PostgreSQL.
type Progress struct {
	RequestedBy string     `json:"requested_by,omitempty"`
	LastKey     string     `json:"last_key,omitempty"`
	Batches     int64      `json:"batches"`
	Rows        int64      `json:"rows_done"`
	Error       string     `json:"error,omitempty"`
	FinishedAt  *time.Time `json:"finished_at,omitempty"`
}

// StepStatus is the status of one migration step that the responding daemon's binary contains.
type StepStatus struct {
	Name      string   `json:"name"`
	Kind      Kind     `json:"kind"`
	Summary   string   `json:"summary"`
	SQL       string   `json:"sql"`
	State     State    `json:"state"`
	BlockedBy []string `json:"blocked_by,omitempty"`
	Progress
}

// Schema is the version of one module's additive schema migrations.
type Schema struct {
	Module      string `json:"module"`
	Database    int64  `json:"database"`
	Build       int64  `json:"build"`                  // the version in the responding daemon's build
	OldestBuild string `json:"oldest_build,omitempty"` // the oldest build that can use the database; set once a contract step has dropped old schema
}

// Status is the answer of GET /v1/migrations and POST /v1/migrations/up.
type Status struct {
	APIVersion string       `json:"apiVersion"`
	Kind       string       `json:"kind"`
	Schemas    []Schema     `json:"schemas"`
	Steps      []StepStatus `json:"steps"`
}
