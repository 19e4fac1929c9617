// This file re-exports the run specifications and documents of package model.

package runner

import "github.com/forgeyard/forgeyard/roles/runner/model"

// These types are defined and documented in package model.
type (
	Artifact = model.Artifact
	Counts   = model.Counts
	Duration = model.Duration
	Job      = model.Job
	JobSpec  = model.JobSpec
	JobState = model.JobState
	Lease    = model.Lease
	// LeaseState is an alias that is kept for older programs.
	//
	// Deprecated: use [model.LeaseState].
	LeaseState = model.LeaseState
	Outcome    = model.Outcome
	Output     = model.Output
	Run        = model.Run
	RunSpec    = model.RunSpec
	RunState   = model.RunState
	Step       = model.Step
	// When is an alias that is kept for older programs.
	//
	// Deprecated: use [model.When].
	When = model.When

	Concurrency  = model.Concurrency
	RerunRequest = model.RerunRequest
)

// These constants are defined and documented in package model.
const (
	Always              = model.Always
	OnSuccess           = model.OnSuccess
	OnFailure           = model.OnFailure
	Cancelled           = model.Cancelled
	DefaultAttemptLimit = model.DefaultAttemptLimit
	DefaultQueue        = model.DefaultQueue
	DefaultTimeout      = model.DefaultTimeout
	Errored             = model.Errored
	Failed              = model.Failed
	JobBackoff          = model.JobBackoff
	JobBlocked          = model.JobBlocked
	JobCancelled        = model.JobCancelled
	JobFailed           = model.JobFailed
	JobLeased           = model.JobLeased
	JobQueued           = model.JobQueued
	JobSkipped          = model.JobSkipped
	JobSucceeded        = model.JobSucceeded
	LeaseActive         = model.LeaseActive
	LeaseDone           = model.LeaseDone
	LeaseExpired        = model.LeaseExpired
	MaxArgumentBytes    = model.MaxArgumentBytes
	// Deprecated: use [model.MaxArguments].
	MaxArguments    = model.MaxArguments
	MaxAttemptLimit = model.MaxAttemptLimit
	// Deprecated: use [model.MaxIdempotencyKey].
	MaxIdempotencyKey = model.MaxIdempotencyKey
	// Deprecated: use [model.MaxInputBytes].
	MaxInputBytes = model.MaxInputBytes
	// Deprecated: use [model.MaxInputs].
	MaxInputs = model.MaxInputs
	MaxJobs   = model.MaxJobs
	// Deprecated: use [model.MaxLabel].
	MaxLabel = model.MaxLabel
	// Deprecated: use [model.MaxLabels].
	MaxLabels = model.MaxLabels
	MaxName   = model.MaxName
	MaxNeeds  = model.MaxNeeds
	// Deprecated: use [model.MaxOutputPath].
	MaxOutputPath = model.MaxOutputPath
	// Deprecated: use [model.MaxOutputs].
	MaxOutputs = model.MaxOutputs
	// Deprecated: use [model.MaxQueue].
	MaxQueue = model.MaxQueue
	// Deprecated: use [model.MaxRetries].
	MaxRetries  = model.MaxRetries
	MaxRunBytes = model.MaxRunBytes
	// Deprecated: use [model.MaxSteps].
	MaxSteps   = model.MaxSteps
	MaxTimeout = model.MaxTimeout
	// Deprecated: use [model.MaxVariableBytes].
	MaxVariableBytes = model.MaxVariableBytes
	// Deprecated: use [model.MaxVariables].
	MaxVariables = model.MaxVariables
	RunCancelled = model.RunCancelled
	RunFailed    = model.RunFailed
	RunRunning   = model.RunRunning
	RunSucceeded = model.RunSucceeded
	Succeeded    = model.Succeeded
	TimedOut     = model.TimedOut
)

// ValidArtifactName forwards to [model.ValidArtifactName].
func ValidArtifactName(s string) bool { return model.ValidArtifactName(s) }

// ValidateLabels forwards to [model.ValidateLabels].
func ValidateLabels(labels []string) error { return model.ValidateLabels(labels) }
