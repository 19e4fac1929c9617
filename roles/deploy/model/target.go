// Targets, their deployments and receipts.

package model

import (
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
)

// State is where a target stands. The migration lists the legal moves and enforces them.
type State string

// The states of a target. Live is final too: the fleet runs the newest live target.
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

// Phase is the stored intent of a deployment.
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

// Code says why a target did not go live.
type Code string

// The codes of a target that was never claimed.
const (
	CodePrecondition Code = "precondition_failed"
	CodeStage        Code = "stage_failed"
	CodeStructural   Code = "structural"
)

// The codes of a receipt.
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

// The outcomes of a node.
const (
	Committed   NodeOutcome = "committed"
	Restored    NodeOutcome = "restored"  // it applied the candidate, and verified its rollback
	Untouched   NodeOutcome = "untouched" // it never applied the candidate
	Unverified  NodeOutcome = "rollback_unverified"
	Restarted   NodeOutcome = "restarted" // another process answered
	Unreachable NodeOutcome = "unreachable"
)

// Canary is the result of the first node.
type Canary string

// The results of a canary.
const (
	CanaryPassed  Canary = "passed"
	CanaryFailed  Canary = "failed"
	CanaryNotRun  Canary = "not_run"
	CanaryUnknown Canary = "unknown"
)

// Member is one process of the exact set that a deployment expects.
type Member struct {
	Node        fsm.NodeID        `json:"node"`
	Incarnation fsm.IncarnationID `json:"incarnation"`
	Name        string            `json:"name"`
}

// Target is a request to make a bundle live, and what came of it.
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
	Image            bundle.Digest `json:"image,omitempty"` // set for the rolling strategy only
	PausedBy         string        `json:"paused_by,omitempty"`
	Waiting          string        `json:"waiting,omitempty"` // why a rolling deployment stands still; not stored
	RollingSteps     []RollingStep `json:"rolling_steps,omitempty"`
	Deployment       *Deployment   `json:"deployment,omitempty"` // from the claim on
	Receipt          *Receipt      `json:"receipt,omitempty"`    // once the deployment has ended
}

// Deployment is the one attempt to deploy a target.
type Deployment struct {
	ID        string        `json:"id"`
	Prior     bundle.Digest `json:"prior_revision"`
	Nodes     []Member      `json:"nodes"` // the canary first
	Changed   []string      `json:"changed_modules"`
	Phase     Phase         `json:"phase"`
	Steps     []Step        `json:"steps"`
	Epoch     fsm.Epoch     `json:"epoch"`
	StartedAt time.Time     `json:"started_at"`
	ExpiresAt time.Time     `json:"expires_at"`
}

// Step is the moment at which a phase was stored.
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
	Epoch            fsm.Epoch                  `json:"epoch,omitempty"` // 0 when a participant ended the deployment
	StartedAt        time.Time                  `json:"started_at"`
	CompletedAt      time.Time                  `json:"completed_at"`
}

// Action is what a step does to its node.
type Action string

// The actions. Package rolling has their order.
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

// The outcomes of a node that only a rolling deployment has.
const (
	Replaced  NodeOutcome = "replaced"
	Unchanged NodeOutcome = "unchanged" // it ran the image already
	Removed   NodeOutcome = "removed"   // it left the cluster during its turn
)

// RollingStep is the stored intent of one action on one node. It repeats all that is known of the node's turn.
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
