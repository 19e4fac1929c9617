// Package model has the API documents of repositories and builds, and the rules of the build file. It does no I/O.
package model

import (
	"time"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Meta holds the fields that are common to all top-level documents.
type Meta struct {
	APIVersion string `json:"apiVersion,omitempty"`
	Kind       string `json:"kind,omitempty"`
}

// Repository is a Git repository that the fleet builds.
type Repository struct {
	Meta
	Name          string     `json:"name"`
	Forge         string     `json:"forge"`
	URL           string     `json:"url,omitempty"` // the clone URL; absent if the forge is not configured on the responding daemon
	Rights        Rights     `json:"rights"`
	DefaultBranch string     `json:"default_branch,omitempty"`
	AddedBy       string     `json:"added_by"`
	AddedAt       time.Time  `json:"added_at"`
	NoWebhook     string     `json:"no_webhook,omitempty"` // why no webhook is installed
	HookedAt      *time.Time `json:"hooked_at,omitempty"`  // when the last webhook came
	PolledAt      *time.Time `json:"polled_at,omitempty"`  // when its refs were last read
	Error         string     `json:"error,omitempty"`      // why the repository's refs cannot be read now
	FailingSince  *time.Time `json:"failing_since,omitempty"`
	LastBuild     int64      `json:"last_build"` // the number of the latest build, or 0 if there is none
	Schedules     []Schedule `json:"schedules,omitempty"`
}

// RepositoryList is the answer of GET /v1/repositories.
type RepositoryList struct {
	Meta
	Repositories []Repository `json:"repositories"`
	Forges       []string     `json:"forges"` // the forges that are configured on the responding daemon
}

// AddRequest is the body of POST /v1/repositories.
type AddRequest struct {
	Forge  string        `json:"forge"`
	Name   string        `json:"name"`
	Rights RightsRequest `json:"rights,omitzero"`
}

// RemoveRequest is the body of POST /v1/repository-removals.
type RemoveRequest struct {
	Name string `json:"name"`
}

// State is the state of a build.
type State string

// The states of a build. The first four are states of an unfinished build, and the others are final.
const (
	Waiting    State = "waiting" // a fork's commit awaits approval
	Pending    State = "pending" // its run is being prepared
	Running    State = "running"
	Releasing  State = "releasing"
	Succeeded  State = "succeeded"
	Failed     State = "failed"
	Invalid    State = "invalid"  // the build file is invalid
	NoFile     State = "no_file"  // the commit has no build file
	Filtered   State = "filtered" // the build file's triggers and filters select no job
	Declined   State = "declined" // declined by a person, by the admission policy, or because there is no agent pool for it
	Cancelled  State = "cancelled"
	Superseded State = "superseded" // a newer commit was pushed to its ref, or the ref was deleted
	Missed     State = "missed"     // a schedule's due time passed while no coordinator was running
)

// States lists every state.
func States() []State {
	return []State{Waiting, Pending, Running, Releasing, Succeeded, Failed, Invalid, NoFile, Filtered, Declined, Cancelled, Superseded, Missed}
}

// Final reports whether a build stays in this state.
func (s State) Final() bool { return s != Waiting && s != Pending && s != Running && s != Releasing }

// Event is what triggers a build.
type Event string

// These are the events that can start a build.
const (
	PushEvent     Event = "push" // a push to a branch
	TagEvent      Event = "tag"
	PullEvent     Event = "pull_request"
	ScheduleEvent Event = "schedule"
	ManualEvent   Event = "manual" // `build start` of a branch or tag
)

// Events lists every event.
func Events() []Event { return []Event{PushEvent, TagEvent, PullEvent, ScheduleEvent, ManualEvent} }

// PullRequest describes the pull request of a build. Its text fields are untrusted.
type PullRequest struct {
	Number int64  `json:"number"`
	Title  string `json:"title"`
	Author string `json:"author"`
	Branch string `json:"branch"`
	Target string `json:"target"` // the branch that it is to be merged into
	Fork   bool   `json:"fork"`   // whether it comes from a fork, so that its author needed no right to push
}

// Build is the processing of one commit on one ref, from reading its build file to creating its release.
type Build struct {
	Meta
	ID          string       `json:"id"` // ULID
	Repository  string       `json:"repository"`
	Number      int64        `json:"number"`
	Event       Event        `json:"event"`
	Ref         Ref          `json:"ref"`
	Commit      string       `json:"commit"`
	Title       string       `json:"title,omitempty"` // the commit's subject
	Author      string       `json:"author,omitempty"`
	PullRequest *PullRequest `json:"pull_request,omitempty"`
	Schedule    string       `json:"schedule,omitempty"`
	DueAt       *time.Time   `json:"due_at,omitempty"`
	RerunOf     string       `json:"rerun_of,omitempty"`
	RequestedBy string       `json:"requested_by,omitempty"`
	ApprovedBy  string       `json:"approved_by,omitempty"`
	CancelledBy string       `json:"cancelled_by,omitempty"`
	State       State        `json:"state"`
	Reason      string       `json:"reason,omitempty"` // the reason for its final state, or what an open build waits for
	Warnings    []string     `json:"warnings,omitempty"`
	Run         string       `json:"run,omitempty"`
	Releases    []Release    `json:"releases,omitempty"`
	CreatedAt   time.Time    `json:"created_at"`
	FinishedAt  *time.Time   `json:"finished_at,omitempty"`
	Statuses    []Status     `json:"statuses,omitempty"` // left out in lists
	Rollouts    []Rollout    `json:"rollouts,omitempty"` // left out in lists
	// These are links to the forge's web pages. They are absent for a plain Git server.
	CommitURL      string `json:"commit_url,omitempty"`
	PullRequestURL string `json:"pull_request_url,omitempty"`
}

// Rollout is the outcome of a build's release in one of its target environments.
type Rollout struct {
	service.Outcome
	Version  string `json:"version"`
	Expected bool   `json:"expected,omitempty"` // no rollout has been requested yet, but one will be
}

// Release is the result of one `release` entry of a build's file.
type Release struct {
	Project   string `json:"project"`
	Version   string `json:"version"`
	Channel   string `json:"channel,omitempty"`
	Promotion string `json:"promotion,omitempty"`
	Note      string `json:"note,omitempty"`    // why the release was not promoted
	Preview   string `json:"preview,omitempty"` // the address of the preview that it was shipped to
}

// StatusState is the state of a commit status.
type StatusState string

// These are the commit status states that both GitHub and Gitea support.
const (
	StatusPending StatusState = "pending"
	StatusSuccess StatusState = "success"
	StatusFailure StatusState = "failure"
	StatusError   StatusState = "error"
)

// Status is a commit status that a build reports to its forge.
type Status struct {
	Context     string      `json:"context"`
	State       StatusState `json:"state"`
	Description string      `json:"description"`
	Delivered   bool        `json:"delivered"`
	Error       string      `json:"error,omitempty"` // the error of the last attempt to send it
}

// BuildList is the answer of GET /v1/builds, newest first.
type BuildList struct {
	Meta
	Builds []Build `json:"builds"`
	Next   string  `json:"next,omitempty"` // the value of the "after" parameter for the next page
}

// StartRequest is the body of POST /v1/builds.
type StartRequest struct {
	Repository string `json:"repository"`
	Ref        string `json:"ref,omitempty"` // a branch, a tag or a full ref; "" means the default branch
}

// Cause says why a push has no build result yet. For a finished build, it is the build's final state.
type Cause string

// These are the values of Cause. For a finished build, the Cause is the state of that build.
const (
	CauseNoRef       Cause = "no_ref"      // the forge does not have the ref
	CauseNotPushed   Cause = "not_pushed"  // the ref points to another commit at the forge
	CauseNotSeen     Cause = "not_seen"    // the coordinator has not read the refs since the push
	CauseFetchFails  Cause = "fetch_fails" // the refs cannot be read
	CauseFirstScan   Cause = "first_scan"  // the commit was there before the repository was added
	CauseNoOwner     Cause = "no_owner"    // no daemon runs the SourceCoordinator
	CauseMaintenance Cause = "maintenance"
	CauseApproval    Cause = "approval"
	CauseNoAgent     Cause = "no_agent"
	CauseInProgress  Cause = "in_progress"
)

// Explanation tells a user why a push has produced no build result.
type Explanation struct {
	Meta
	Repository string `json:"repository"`
	Ref        Ref    `json:"ref,omitempty"`
	Cause      Cause  `json:"cause"`
	Message    string `json:"message"`
	Hint       string `json:"hint,omitempty"`
	Build      *Build `json:"build,omitempty"`
	// Promotion is the id of the promotion that keeps the build from promoting its own release.
	Promotion string `json:"promotion,omitempty"`
	// Unknown is true if the fleet has not seen the ref at any commit, so that it cannot be built.
	Unknown bool `json:"unknown,omitempty"`
}

// CancelRequest is the optional body of POST /v1/builds/{id}/cancel.
type CancelRequest struct {
	Reason string `json:"reason,omitempty"` // at most 500 bytes
}
