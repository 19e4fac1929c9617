// The names of this package's documents, which roles/migration/model declares so that a client can use them alone.

package migration

import "github.com/forgeyard/forgeyard/roles/migration/model"

// Types that package model defines and documents.
type (
	Kind       = model.Kind
	State      = model.State
	Progress   = model.Progress
	StepStatus = model.StepStatus
	Schema     = model.Schema
	Status     = model.Status
)

// Constants that package model defines and documents.
const (
	Backfill = model.Backfill
	Contract = model.Contract
	Done     = model.Done
	Running  = model.Running
	Queued   = model.Queued
	Ready    = model.Ready
	Blocked  = model.Blocked
	Failing  = model.Failing
)
