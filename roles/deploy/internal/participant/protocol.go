// The messages between the coordinator and the participants.

package participant

import (
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/record"
)

// Method names a call on the deploy family.
type Method string

// The calls. Each may be repeated.
const (
	Inspect  Method = "inspect" // changes nothing; any member may call it
	Stage    Method = "stage"   // fetch, verify and compile; invisible
	Prepare  Method = "prepare"
	Apply    Method = "apply"
	Verify   Method = "verify"
	Commit   Method = "commit"
	Finalize Method = "finalize"
	Rollback Method = "rollback"
)

// Methods lists every call.
func Methods() []Method {
	return []Method{Inspect, Stage, Prepare, Apply, Verify, Commit, Finalize, Rollback}
}

// ErrRefused (FY-DEPLOY-009): a participant refused a call.
var ErrRefused = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-DEPLOY-009", Message: "a participant refused the call"}

// Binding is everything that a token stands for. Every call of a transaction repeats it.
type Binding struct {
	Deployment string
	Target     string
	Candidate  bundle.Identity
	Prior      bundle.Digest
	Members    []record.Member
}

// Request is the body of every call.
type Request struct {
	Generation fsm.Generation
	Epoch      fsm.Epoch
	Binding    Binding
	// Token is what Prepare returned. Rollback and Finalize work without it, because a
	// coordinator that took over, or lost the reply to Prepare, has none.
	Token []byte
}

// Reply is the answer of every call.
type Reply struct {
	Report  Report
	Token   []byte             // of Prepare
	Outcome record.NodeOutcome // of Rollback
}

// Convergence says whether a node runs the live target.
type Convergence string

// The states of convergence.
const (
	ImageOnly  Convergence = "image_only" // nothing was ever deployed
	Converging Convergence = "converging"
	Converged  Convergence = "converged"
	Degraded   Convergence = "degraded" // the last try failed; it is retried for ever
)

// TransactionState is a node's part in the deployment in flight.
type TransactionState string

// The states of a transaction.
const (
	Prepared    TransactionState = "prepared"
	Applying    TransactionState = "applying"
	Verifying   TransactionState = "verifying" // applied, and not yet verified
	Verified    TransactionState = "verified"
	Committed   TransactionState = "committed"
	Unknown     TransactionState = "unknown" // committed and expired: only PostgreSQL can tell the outcome
	RollingBack TransactionState = "rolling_back"
)

// Report is what a node says of itself.
type Report struct {
	Incarnation fsm.IncarnationID `json:"incarnation"`
	Build       string            `json:"build"`
	ABI         string            `json:"abi"`
	Allow       bundle.Allowlist  `json:"allow"`
	Coordinates bool              `json:"coordinates"` // its configuration lets it run the role
	Revision    bundle.Digest     `json:"revision"`
	Convergence Convergence       `json:"convergence"`
	Transaction TransactionState  `json:"transaction,omitempty"`
	Ready       bool              `json:"ready"`
	Reason      string            `json:"reason,omitempty"` // why it is not ready

	// Only a daemon with a rolling provider reports these.
	Image      bundle.Digest `json:"image,omitempty"`       // of its executable
	NotServing string        `json:"not_serving,omitempty"` // the readiness checks that fail, apart from being drained
	Applied    uint64        `json:"applied_index,omitempty"`
}
