// This file defines the contract between the coordination service and its two backends. A backend only publishes views
// and commits proposals.

package cluster

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// Identity identifies a process by its cluster, its node and its incarnation.
type Identity struct {
	Cluster     fsm.ClusterID
	Node        fsm.NodeID
	Incarnation fsm.IncarnationID
	Name        string // for display only
}

// View is an immutable copy of the committed state, together with what this node knows about how current it is.
type View struct {
	fsm.View
	// Confirmed is the latest time at which this view is known to have been current. When a reply confirms the view,
	// Confirmed becomes the monotonic time at which the request was sent. It is zero until the first such reply.
	Confirmed time.Time
	// KnownLeader is the current Raft leader, which may be this node. It is zero if no leader is known.
	KnownLeader fsm.NodeID
	// RaftTerm is the current Raft term. It is informational, and must never be used in place of an epoch.
	RaftTerm uint64
	// Condition holds this node's measurements of its own health, and the leader's conclusion about which daemon, if
	// any, is too slow.
	Condition Condition
}

// Age returns how long ago the view was last confirmed. If it never was, Age returns the maximum duration.
func (v View) Age(now time.Time) time.Duration { return now.Sub(v.Confirmed) }

// Stale reports whether the view may be out of date.
func (v View) Stale(now time.Time) bool { return v.Age(now) > v.Condition.ConfirmationBound() }

// Freshness describes when the view was last confirmed, for use in messages.
func (v View) Freshness(now time.Time) string { return freshness(v.Confirmed, now) }

func freshness(confirmed, now time.Time) string {
	if confirmed.IsZero() {
		return "no quorum has confirmed the view"
	}
	return "the view was last confirmed " + now.Sub(confirmed).Round(time.Millisecond).String() + " ago"
}

// Commit is the result of a committed proposal, and its position in the log.
type Commit struct {
	fsm.Result
	Index uint64
	Term  uint64
}

// Leadership states that this node is the leader of Term, and has applied every entry that was committed before that
// term.
type Leadership struct {
	Term uint64
}

// RoleStatus is the state of one role on one node. It is part of a HealthReport.
type RoleStatus struct {
	Role  fsm.Role   `json:"role"`
	Epoch fsm.Epoch  `json:"epoch"`
	State GuardState `json:"state"`
	// Failure describes which work of an active role is failing or stalled. It is set only in health reports.
	Failure string `json:"failure,omitempty"`
}

// HealthReport describes a node's health. A follower sends it to the leader with every ping.
type HealthReport struct {
	Node        fsm.NodeID        `json:"node"`
	Incarnation fsm.IncarnationID `json:"incarnation"`
	// PGWritable reports whether this node could write to PostgreSQL at its last probe. PGWritableFor is how long that
	// has been true without interruption.
	PGWritable    bool          `json:"pg_writable"`
	PGWritableFor time.Duration `json:"pg_writable_for"`
	RunnableRoles []fsm.Role    `json:"runnable_roles"`
	AppliedIndex  uint64        `json:"applied_index"`
	Roles         []RoleStatus  `json:"roles"`
	// Unfit is the reason why this node may neither lead nor own a role, or empty if it may.
	Unfit string `json:"unfit,omitempty"`
	// DiskFault is the reason why this node's disk could not store a Raft vote now, or empty if it could. The backend
	// sets it.
	DiskFault string `json:"disk_fault,omitempty"`
	// PGLatency is the duration of the last probe of PostgreSQL, and PeerLatency is the last round-trip time to the
	// nearest other voter. Each is 0 if unknown. The backend samples them and sends the leader a summary.
	PGLatency   time.Duration `json:"-"`
	PeerLatency time.Duration `json:"-"`
}

// NodeReport is a health report with the monotonic time at which the leader received it.
type NodeReport struct {
	HealthReport
	Received time.Time
}

// Peer is the replication progress of another member, as seen by the leader.
type Peer struct {
	Node        fsm.NodeID
	MatchIndex  uint64
	LastContact time.Time // monotonic; zero if the member has never replied
}

// Backend replicates the coordination state. Packages cluster/local and cluster/raftnode implement it.
//
// All methods are safe for concurrent use. Of the methods that read or change the state, only Propose and
// LinearizableView block on I/O. They return when ctx is done, or after DefaultRequestTimeout if ctx has no deadline.
type Backend interface {
	Self() Identity
	// View returns the cached committed view. It never waits for consensus.
	View() View
	// Changes returns a channel that receives a value after the view has changed, and a function that unsubscribes.
	// Notifications are coalesced and may be lost, so callers should also reload the view on a timer.
	Changes() (hint <-chan struct{}, stop func())
	// LinearizableView returns a view that includes every entry committed before the call. It first proves that this
	// node leads, and returns a NotLeader or NoQuorum error if it cannot.
	LinearizableView(ctx context.Context) (View, error)
	// Propose commits a proposal. A follower forwards it to the leader. It is safe to retry with the same request id.
	Propose(ctx context.Context, p fsm.Proposal) (Commit, error)
	// Confirmed returns the latest time at which this node's view is known to have been current; see View.Confirmed. It
	// returns zero if the view was never confirmed or if storage has failed.
	Confirmed() time.Time
	// Leadership reports whether this node leads and has applied all earlier entries. It reports false if the node has
	// stopped applying entries.
	Leadership() (Leadership, bool)
	// Reports returns the newest health report of each node, including this one. Only the leader has reports.
	Reports() []NodeReport
	// Peers returns the replication progress of the other members. Only the leader knows it.
	Peers() []Peer
	// SetReporter sets the function that produces this node's health reports. Call it once, before the backend is used.
	SetReporter(func() HealthReport)
	// StepDown transfers leadership to another voter, if there is one.
	StepDown(ctx context.Context, reason string) error
	// Close stops the backend and waits for its goroutines to exit.
	Close() error
}

// These are the timeouts and intervals of the coordination service.
const (
	// DefaultRequestTimeout is the timeout of Propose and LinearizableView if their context has no deadline.
	DefaultRequestTimeout = 5 * time.Second
	// ConfirmationBound is how long this node trusts its view after a quorum last confirmed that the view is current.
	// After that, every guard on this node refuses writes. Condition.Grace can extend it.
	ConfirmationBound = 500 * time.Millisecond
	// PingInterval is how often a follower that owns a role confirms its view with the leader. A follower without a
	// role does so twice per ConfirmationBound.
	PingInterval = 100 * time.Millisecond
	// OwnerSilence is how long the leader waits for a ping from a role's owner before it takes away that owner's roles.
	OwnerSilence = time.Second
	// InactiveBound is how long a granted role may take to become active before the leader takes it away from its owner.
	InactiveBound = 15 * time.Second
)
