// Package model has the documents of the routes of migrations.
package model

import (
	"time"
)

// Kind says what a migration step does.
type Kind string

// The kinds of step.
const (
	// Backfill is a migration step that updates database rows. It starts automatically once all daemons run a binary that includes the step.
	Backfill Kind = "backfill"
	// Contract is a migration step that drops schema which only older binaries need. It runs only after
	// every member's binary includes the step and an operator has run `forgeyard migrate up`.
	Contract Kind = "contract"
)

// State is the state of a step.
type State string

// The states of a step.
const (
	Done    State = "done"
	Running State = "running" // nothing blocks the step
	Queued  State = "queued"  // the step waits for an earlier one
	Ready   State = "ready"   // Ready means that the step will drop obsolete parts of the schema as soon as the operator runs `forgeyard migrate up`.
	Blocked State = "blocked"
	Failing State = "failing" // its last try failed; it is retried
)

// Progress is the progress of a migration step, as stored in PostgreSQL.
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
	Module   string `json:"module"`
	Database int64  `json:"database"`
	Build    int64  `json:"build"` // the schema version of the responding daemon's binary
	// OldestBuild is the oldest Forgeyard version that can use the database; set once a migration has dropped old schema.
	OldestBuild string `json:"oldest_build,omitempty"`
}

// Status is the answer of GET /v1/migrations and POST /v1/migrations/up.
type Status struct {
	APIVersion string       `json:"apiVersion"`
	Kind       string       `json:"kind"`
	Schemas    []Schema     `json:"schemas"`
	Steps      []StepStatus `json:"steps"`
}
