// This file defines targets (requests to deploy a bundle), their deployments, and receipts.

package model

import (
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
)

// State is the state of a deployment request (a Target). The database schema defines and enforces the valid transitions.
type State string

// These are the states of a deployment request. A request stays Live even after a newer one goes live, and the fleet runs the newest.
const (
	Built        State = "built"
	Deploying    State = "deploying"
	Rolling      State = "rolling"
	Live         State = "live"
	Reverted     State = "reverted"
	Failed       State = "failed"
	Superseded   State = "superseded"
	NeedsRolling State = "needs_rolling_replace"
	Refused      State = "refused"
)

// Final reports whether the state never changes again.
func (s State) Final() bool { return s != Built && s != Deploying && s != Rolling }

// Phase is a step of a deployment. The coordinator stores it before carrying it out.
type Phase string

// The phases, in order. Rollback can follow any phase before Finalize.
const (
	PhasePrepare  Phase = "prepare"
	PhaseCanary   Phase = "canary"
	PhaseApply    Phase = "apply"
	PhaseVerify   Phase = "verify"
	PhaseCommit   Phase = "commit"
	PhaseFinalize Phase = "finalize"
	PhaseRollback Phase = "rollback"
	PhaseDone     Phase = "done"
)

// Code says why a deployment request did not go live.
type Code string

// These codes say why a request was refused before its deployment began.
const (
	CodePrecondition Code = "precondition_failed"
	CodeStage        Code = "stage_failed"
	CodeStructural   Code = "structural"
)

// These codes appear in the receipt of a deployment that did not go live.
const (
	CodePrepare         Code = "prepare_failed"
	CodeCanary          Code = "canary_failed"
	CodeApply           Code = "apply_failed"
	CodeVerify          Code = "verify_failed"
	CodeCommit          Code = "commit_failed"
	CodeMembership      Code = "membership_changed"
	CodeTimeout         Code = "timeout"
	CodeDecision        Code = "decision_failed"
	CodeAborted         Code = "aborted"
	CodeCoordinatorLost Code = "coordinator_lost"
	CodeExpired         Code = "expired"
)

// NodeOutcome is how a deployment ended on one node.
type NodeOutcome string

// These are the ways in which a deployment can finish on one node.
const (
	Committed   NodeOutcome = "committed"
	Restored    NodeOutcome = "restored"  // the node applied the new revision, and then verified its rollback
	Untouched   NodeOutcome = "untouched" // the node never applied the new revision
	Unverified  NodeOutcome = "rollback_unverified"
	Restarted   NodeOutcome = "restarted" // the daemon restarted during the deployment
	Unreachable NodeOutcome = "unreachable"
)

// Canary is the result of a deployment on its first node, which tries the new revision before the others.
type Canary string

// These are the results of trying a deployment on its first node, the canary.
const (
	CanaryPassed  Canary = "passed"
	CanaryFailed  Canary = "failed"
	CanaryNotRun  Canary = "not_run"
	CanaryUnknown Canary = "unknown"
)

// Member identifies one of the daemon processes that must take part in a deployment.
type Member struct {
	Node        fsm.NodeID        `json:"node"`
	Incarnation fsm.IncarnationID `json:"incarnation"`
	Name        string            `json:"name"`
}

// Target is a request to make a bundle live, together with its result.
type Target struct {
	ID  string `json:"id"`
	Seq int64  `json:"seq"`
	bundle.Identity
	Modules          []string      `json:"modules"`
	Rollback         bool          `json:"rollback,omitempty"`
	Forced           bool          `json:"forced,omitempty"`
	RequestedBy      string        `json:"requested_by"`
	RequestedAt      time.Time     `json:"requested_at"`
	AbortRequestedBy string        `json:"abort_requested_by,omitempty"`
	State            State         `json:"state"`
	Code             Code          `json:"code,omitempty"`
	Cause            string        `json:"cause,omitempty"`
	Image            bundle.Digest `json:"image,omitempty"` // the digest of the daemon binary; set only for a rolling deployment
	PausedBy         string        `json:"paused_by,omitempty"`
	Waiting          string        `json:"waiting,omitempty"` // why a rolling deployment is waiting; not stored
	RollingSteps     []RollingStep `json:"rolling_steps,omitempty"`
	Deployment       *Deployment   `json:"deployment,omitempty"` // set once the coordinator has started the deployment
	Receipt          *Receipt      `json:"receipt,omitempty"`    // set once the deployment has finished
}

// Deployment records the execution of a deployment request (a Target). A request has at most one Deployment.
type Deployment struct {
	ID        string        `json:"id"`
	Prior     bundle.Digest `json:"prior_revision"`
	Nodes     []Member      `json:"nodes"` // The first node is the canary.
	Changed   []string      `json:"changed_modules"`
	Phase     Phase         `json:"phase"`
	Steps     []Step        `json:"steps"`
	Epoch     fsm.Epoch     `json:"epoch"`
	StartedAt time.Time     `json:"started_at"`
	ExpiresAt time.Time     `json:"expires_at"`
}

// Step records when a deployment entered a phase.
type Step struct {
	Phase Phase     `json:"phase"`
	At    time.Time `json:"at"`
}

// Receipt is the immutable record of a deployment that has ended.
type Receipt struct {
	Deployment       string                     `json:"deployment_id"`
	Target           string                     `json:"target_id"`
	Outcome          State                      `json:"outcome"`
	BuildID          string                     `json:"build_id"`
	Repository       string                     `json:"repository"`
	SourceSHA        string                     `json:"source_sha"`
	Artifact         bundle.Digest              `json:"artifact_sha256"`
	Manifest         bundle.Digest              `json:"manifest_sha256"`
	ExpectedNodes    []Member                   `json:"expected_nodes"`
	NodeOutcomes     map[fsm.NodeID]NodeOutcome `json:"node_outcomes"`
	Canary           Canary                     `json:"canary_result"`
	Changed          []string                   `json:"changed_modules"`
	PushToLiveMS     *int64                     `json:"push_to_live_ms,omitempty"`
	FailureCode      Code                       `json:"failure_code,omitempty"`
	RollbackVerified *bool                      `json:"rollback_verified,omitempty"`
	Forced           bool                       `json:"forced"`
	// Epoch is the epoch of the coordinator that wrote the receipt. It is 0 if the deployment timed out,
	// and a node wrote the receipt without being the coordinator.
	Epoch       fsm.Epoch `json:"epoch,omitempty"`
	StartedAt   time.Time `json:"started_at"`
	CompletedAt time.Time `json:"completed_at"`
}

// Action is what a step of a rolling deployment does to its node.
type Action string

// These are the actions of a rolling deployment. Package rolling defines their order.
const (
	Stage         Action = "stage"
	Drain         Action = "drain"
	Replace       Action = "replace"
	Verify        Action = "verify"
	Restore       Action = "restore"
	VerifyRestore Action = "verify-restore"
	Undrain       Action = "undrain"
	Done          Action = "done"
)

// These values of NodeOutcome occur only in rolling deployments.
const (
	Replaced  NodeOutcome = "replaced"
	Unchanged NodeOutcome = "unchanged" // the node already ran the new binary
	Removed   NodeOutcome = "removed"   // the node left the cluster while it was being replaced
)

// RollingStep is one action on one node in a rolling deployment. It is stored before it runs, and holds the complete state of that node's upgrade.
type RollingStep struct {
	Seq        int           `json:"seq"`
	Node       fsm.NodeID    `json:"node"`
	Name       string        `json:"name"`
	Action     Action        `json:"action"`
	Previous   bundle.Digest `json:"previous"`
	WasDrained bool          `json:"was_drained,omitempty"`
	Outcome    NodeOutcome   `json:"outcome,omitempty"`
	Code       Code          `json:"code,omitempty"`
	Cause      string        `json:"cause,omitempty"`
	Epoch      fsm.Epoch     `json:"epoch"`
	At         time.Time     `json:"at"`
}
