// This file defines runs, jobs and leases as clients read them.

package model

import (
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// RunState sums up the jobs of a run.
type RunState string

// These are the states of a run. A run is running until all its jobs have finished. It fails if a job without
// allow_failure has failed. Otherwise it counts as cancelled if any job was cancelled, and else as succeeded.
const (
	RunRunning   RunState = "running"
	RunSucceeded RunState = "succeeded"
	RunFailed    RunState = "failed"
	RunCancelled RunState = "cancelled"
)

// JobState is a job's place in its life:
//
//	blocked → queued → leased → succeeded | failed | cancelled
//	blocked → skipped                     a job that it needs did not succeed, or its condition does not hold
//	blocked → any final state             a rerun reuses its earlier result
//	leased → backoff → queued             a failed attempt is repeated
//	leased → queued                       the lease expired and attempts are left
//	blocked | queued | backoff → cancelled
type JobState string

// The states of a job.
const (
	JobBlocked   JobState = "blocked" // waits for jobs that it needs
	JobQueued    JobState = "queued"
	JobLeased    JobState = "leased"
	JobBackoff   JobState = "backoff" // waits for its next attempt
	JobSucceeded JobState = "succeeded"
	JobFailed    JobState = "failed"
	JobCancelled JobState = "cancelled"
	JobSkipped   JobState = "skipped"
)

// Counts says how many jobs of a run are in each state.
type Counts struct {
	Blocked   int `json:"blocked"`
	Queued    int `json:"queued"`
	Leased    int `json:"leased"`
	Backoff   int `json:"backoff"`
	Succeeded int `json:"succeeded"`
	Failed    int `json:"failed"`
	Cancelled int `json:"cancelled"`
	Skipped   int `json:"skipped"`

	AllowedFailures int `json:"allowed_failures,omitempty"` // how many of the failed jobs have allow_failure
}

// Open returns the number of unfinished jobs.
func (c Counts) Open() int { return c.Blocked + c.Queued + c.Leased + c.Backoff }

// Total returns the number of jobs.
func (c Counts) Total() int { return c.Open() + c.Succeeded + c.Failed + c.Cancelled + c.Skipped }

// State derives the run's state.
func (c Counts) State() RunState {
	switch {
	case c.Open() > 0:
		return RunRunning
	case c.Failed > c.AllowedFailures:
		return RunFailed
	case c.Cancelled > 0:
		return RunCancelled
	}
	return RunSucceeded
}

// Run is a set of jobs that were submitted together.
type Run struct {
	ID          string    `json:"id"` // ULID
	Name        string    `json:"name"`
	Queue       string    `json:"queue"`
	Source      string    `json:"source,omitempty"` // the digest of the run's source archive
	State       RunState  `json:"state"`
	SubmittedBy string    `json:"submitted_by,omitempty"`
	SubmittedAt time.Time `json:"submitted_at"`          // by the database's clock
	AdmittedBy  string    `json:"admitted_by,omitempty"` // the revision of the policy modules that admitted the run
	Counts      Counts    `json:"counts"`
	Jobs        []Job     `json:"jobs,omitempty"` // in submission order; only GET /v1/runs/{id} fills it

	FinishedAt  *time.Time   `json:"finished_at,omitempty"` // when its last job ended
	RerunOf     string       `json:"rerun_of,omitempty"`    // the run that it repeats
	Concurrency *Concurrency `json:"concurrency,omitempty"`
}

// Job describes one job of a run and its progress.
type Job struct {
	ID           string     `json:"id"` // ULID
	Name         string     `json:"name"`
	Steps        []Step     `json:"steps"`
	Labels       []string   `json:"labels,omitempty"`
	Pool         string     `json:"pool,omitempty"`    // the pool of agents that may run it
	Secrets      []string   `json:"secrets,omitempty"` // the names of the job's secrets, without their values
	Needs        []string   `json:"needs,omitempty"`   // the job's dependencies, from both JobSpec.Needs and JobSpec.After
	Outputs      []Output   `json:"outputs,omitempty"`
	Priority     int        `json:"priority"`
	Timeout      Duration   `json:"timeout"`
	State        JobState   `json:"state"`
	Reason       string     `json:"reason,omitempty"` // why it did not succeed
	Attempt      int        `json:"attempt"`          // the number of attempts so far
	AttemptLimit int        `json:"attempt_limit"`
	Retries      int        `json:"retries,omitempty"`
	Failures     int        `json:"failures,omitempty"`            // attempts that failed so far
	NotBefore    *time.Time `json:"not_before,omitempty"`          // when a job in backoff is queued again
	CancelledAt  *time.Time `json:"cancel_requested_at,omitempty"` // when its cancellation was requested
	FinishedAt   *time.Time `json:"finished_at,omitempty"`
	Leases       []Lease    `json:"leases,omitempty"` // one per attempt, oldest first

	When         When     `json:"when,omitempty"`
	AllowFailure bool     `json:"allow_failure,omitempty"`
	Cache        []string `json:"cache,omitempty"`
	Image        string   `json:"image,omitempty"`
	Services     []string `json:"services,omitempty"`    // the names of the job's service containers
	ReusedFrom   string   `json:"reused_from,omitempty"` // the earlier run whose result, log and outputs this job reuses
}

// FailsRun reports whether the job has failed and was not allowed to.
func (j Job) FailsRun() bool { return j.State == JobFailed && !j.AllowFailure }

// LeaseState says whether an attempt is still active, has completed, or has expired.
type LeaseState string

// These are the states of a lease. An active lease is done once its agent completes it. Only the scheduler can mark it
// as expired.
const (
	LeaseActive  LeaseState = "active"
	LeaseDone    LeaseState = "done"
	LeaseExpired LeaseState = "expired"
)

// Lease is the right of one agent to run one attempt of a job.
type Lease struct {
	ID         string         `json:"id"`
	Attempt    int            `json:"attempt"`
	Agent      string         `json:"agent"`
	Epoch      fsm.Epoch      `json:"epoch,string"` // the epoch of the scheduler that created it
	Generation fsm.Generation `json:"generation,string"`
	State      LeaseState     `json:"state"`
	LeasedAt   time.Time      `json:"leased_at"`
	AcceptedAt *time.Time     `json:"accepted_at,omitempty"`
	Heartbeat  *time.Time     `json:"heartbeat_at,omitempty"`
	ExpiresAt  time.Time      `json:"expires_at"`
	Note       string         `json:"note,omitempty"` // what the attempt waits for, as its agent says
	EndedAt    *time.Time     `json:"ended_at,omitempty"`
	Outcome    Outcome        `json:"outcome,omitempty"`
	ExitCode   *int           `json:"exit_code,omitempty"` // as a shell reports it; absent when the agent killed the program
	Duration   *Duration      `json:"duration,omitempty"`  // as the agent measured it
	Reason     string         `json:"reason,omitempty"`
	LogBytes   int64          `json:"log_bytes"`                     // the bytes of the log that are stored so far
	LogFinal   bool           `json:"log_final"`                     // the log is complete
	Cancelled  *time.Time     `json:"cancel_requested_at,omitempty"` // when its cancellation was requested
	Artifacts  []Artifact     `json:"artifacts,omitempty"`           // the attempt's stored outputs
	OutputTail string         `json:"output_tail,omitempty"`         // the last bytes of stdout and stderr, bad UTF-8 replaced; see MaxTails
}

// Artifact is a stored output of an attempt. It becomes available when the attempt succeeds. With
// `when: always`, it is also available if the job's last attempt fails.
type Artifact struct {
	Job    string `json:"job"`
	Name   string `json:"name"`
	Path   string `json:"path"` // below the working directory
	Digest string `json:"digest"`
	Size   int64  `json:"size"` // the size in bytes of the stored archive, a zstd-compressed tar
	// Image is true if the artifact is a container image. Digest is then the digest of its index.json, and Size is the total size of its blobs.
	Image   bool      `json:"image,omitempty"`
	Attempt int       `json:"attempt"`
	At      time.Time `json:"at"`
}

// Outcome is how an attempt ended on its agent.
type Outcome string

// The outcomes of an attempt.
const (
	Succeeded Outcome = "succeeded"
	Failed    Outcome = "failed"    // exited with a nonzero status
	TimedOut  Outcome = "timeout"   // killed at its time limit
	Cancelled Outcome = "cancelled" // killed because a client asked for it
	Errored   Outcome = "error"     // could not be started
)

// JobState returns the state that a job gets when an attempt ends with this outcome.
func (o Outcome) JobState() JobState {
	switch o {
	case Succeeded:
		return JobSucceeded
	case Cancelled:
		return JobCancelled
	}
	return JobFailed
}

func (o Outcome) Valid() bool {
	switch o {
	case Succeeded, Failed, TimedOut, Cancelled, Errored:
		return true
	}
	return false
}

// Ended reports whether the state is final.
func (s JobState) Ended() bool {
	switch s {
	case JobSucceeded, JobFailed, JobCancelled, JobSkipped:
		return true
	}
	return false
}
