// This file declares aliases of this package's API types. They are declared in package model, so that a client need not import this package.

package migration

import "github.com/forgeyard/forgeyard/roles/migration/model"

// Types that package model defines and documents.
type (
	// Kind is an alias that is kept for older programs.
	//
	// Deprecated: use [model.Kind].
	Kind = model.Kind
	// State is an alias that is kept for older programs.
	//
	// Deprecated: use [model.State].
	State = model.State
	// Progress is an alias that is kept for older programs.
	//
	// Deprecated: use [model.Progress].
	Progress   = model.Progress
	StepStatus = model.StepStatus
	// Schema is an alias that is kept for older programs.
	//
	// Deprecated: use [model.Schema].
	Schema = model.Schema
	Status = model.Status
)

// These constants are defined and documented in package model.
const (
	Backfill = model.Backfill
	Contract = model.Contract
	Done     = model.Done
	// Deprecated: use [model.Running].
	Running = model.Running
	// Deprecated: use [model.Queued].
	Queued = model.Queued
	// Deprecated: use [model.Ready].
	Ready   = model.Ready
	Blocked = model.Blocked
	Failing = model.Failing
)
