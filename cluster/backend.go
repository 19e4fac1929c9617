// The contract between the coordination service and its two engines: a backend publishes views and proposes, no more.

package cluster

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// Identity says which process of which node of which cluster this is.
type Identity struct {
	Cluster     fsm.ClusterID
	Node        fsm.NodeID
	Incarnation fsm.IncarnationID
	Name        string // label only
}

// View is the committed view with a freshness marker. It is an immutable copy.
type View struct {
	fsm.View
	// Confirmed is the send time of the newest exchange that proves this view
	// was current then (monotonic); zero when never.
	Confirmed time.Time
	// KnownLeader is the Raft leader this node follows or is; zero when none is known.
	KnownLeader fsm.NodeID
	// RaftTerm is the current Raft term, beside and never in place of the epoch.
	RaftTerm uint64
	// Condition is what this node has measured, and what its leader has concluded from all measurements.
	Condition Condition
}

// Age is how long ago the view was last proved current; the longest duration when it never was.
func (v View) Age(now time.Time) time.Duration { return now.Sub(v.Confirmed) }

// Stale reports whether the view may be out of date.
func (v View) Stale(now time.Time) bool { return v.Age(now) > v.Condition.ConfirmationBound() }

// Freshness says when the view was last proved current, for messages.
func (v View) Freshness(now time.Time) string { return freshness(v.Confirmed, now) }

func freshness(confirmed, now time.Time) string {
	if confirmed.IsZero() {
		return "no quorum has confirmed the view"
	}
	return "the view was last confirmed " + now.Sub(confirmed).Round(time.Millisecond).String() + " ago"
}

// Commit tells what a proposal produced.
type Commit struct {
	fsm.Result
	Index uint64
	Term  uint64
}

// Leadership says that this node leads term Term and has applied everything
// committed before it (a barrier of the term has passed).
type Leadership struct {
	Term uint64
}

// RoleStatus is one line of a health report: where the role's tree on this node stands.
type RoleStatus struct {
	Role  fsm.Role   `json:"role"`
	Epoch fsm.Epoch  `json:"epoch"`
	State GuardState `json:"state"`
	// Failure says which work of an active role fails or is stalled. Only a health report has it.
	Failure string `json:"failure,omitempty"`
}

// HealthReport is what a node tells the leader with every control ping.
type HealthReport struct {
	Node        fsm.NodeID        `json:"node"`
	Incarnation fsm.IncarnationID `json:"incarnation"`
	// PGWritable says whether this node could write to PostgreSQL at its last probe,
	// and PGWritableFor for how long that has held without a break.
	PGWritable    bool          `json:"pg_writable"`
	PGWritableFor time.Duration `json:"pg_writable_for"`
	RunnableRoles []fsm.Role    `json:"runnable_roles"`
	AppliedIndex  uint64        `json:"applied_index"`
	Roles         []RoleStatus  `json:"roles"`
	// Unfit says why this node may neither lead nor own a role; empty when it may.
	Unfit string `json:"unfit,omitempty"`
	// DiskFault says why this node could not store a vote now; empty if it could. The engine sets it.
	DiskFault string `json:"disk_fault,omitempty"`
	// PGLatency is how long the last probe of PostgreSQL took, and PeerLatency the last round trip to the nearest
	// other voter; 0 if unknown. The engine samples them, and sends the leader a summary.
	PGLatency   time.Duration `json:"-"`
	PeerLatency time.Duration `json:"-"`
}

// NodeReport is a health report and when the leader received it (monotonic).
type NodeReport struct {
	HealthReport
	Received time.Time
}

// Peer is what the leader knows of another member's replication.
type Peer struct {
	Node        fsm.NodeID
	MatchIndex  uint64
	LastContact time.Time // monotonic; zero when never
}

// Backend is a coordination engine: cluster/local or cluster/raftnode.
// All methods are safe for concurrent use. None but Propose and
// LinearizableView blocks on I/O; those two are bounded by ctx and, without a
// deadline, by DefaultRequestTimeout.
type Backend interface {
	Self() Identity
	// View returns the cached committed view; it never waits for consensus.
	View() View
	// Changes returns a channel that receives a value after views changed; it
	// coalesces and may be lost, so callers also reload on a timer.
	// stop releases it.
	Changes() (hint <-chan struct{}, stop func())
	// LinearizableView proves leadership first; NotLeader or NoQuorum when unprovable.
	LinearizableView(ctx context.Context) (View, error)
	// Propose commits a proposal, through the leader when this node follows.
	// Retrying with the same request id is harmless.
	Propose(ctx context.Context, p fsm.Proposal) (Commit, error)
	// Confirmed is the send time of the newest exchange that proves this node's
	// view current (monotonic); zero when never or when storage failed.
	Confirmed() time.Time
	// Leadership reports whether this node leads, after its barrier; false also
	// when it stopped applying.
	Leadership() (Leadership, bool)
	// Reports returns the newest health report of each node, this one included (leader only).
	Reports() []NodeReport
	// Peers returns replication progress by member (leader only).
	Peers() []Peer
	// SetReporter sets the source of this node's health reports; call it once, before use.
	SetReporter(func() HealthReport)
	// StepDown hands leadership to another voter where there is one.
	StepDown(ctx context.Context, reason string) error
	// Close stops the engine and returns after its goroutines ended.
	Close() error
}

// Bounds of the coordination service.
const (
	// DefaultRequestTimeout bounds Propose and LinearizableView.
	DefaultRequestTimeout = 5 * time.Second
	// ConfirmationBound is how old the last confirmation of the view may be
	// before every guard of this node refuses. Condition.Grace can extend it.
	ConfirmationBound = 500 * time.Millisecond
	// PingInterval is how often a follower that owns a role confirms its view with
	// the leader; one that owns nothing does at half the ConfirmationBound.
	PingInterval = 100 * time.Millisecond
	// OwnerSilence is how long the leader waits for a role owner's ping before it vacates its roles.
	OwnerSilence = time.Second
	// InactiveBound is how long a granted role may stay short of Active before the leader vacates it.
	InactiveBound = 15 * time.Second
)
