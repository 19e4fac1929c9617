// This file defines a node's configuration, through which all of its dependencies are passed.

package raftnode

import (
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/early"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/rafttransport"
)

// RaftTransport carries the Raft library's messages and tracks their acknowledgements. rafttransport.Transport
// implements it.
type RaftTransport interface {
	raft.Transport
	// Confirmed returns the send time of the newest append in the term that a majority of the voters acknowledged,
	// counting this node. It returns the zero time if there is none.
	Confirmed(term uint64, voters []fsm.NodeID) time.Time
	// Peers returns the replication progress of each follower.
	Peers() []rafttransport.Peer
	// Heard returns the time at which the newest append from a node was received, or the zero time if there is none.
	Heard(fsm.NodeID) time.Time
	// Campaign makes this node start an election immediately. It gives up when ctx ends.
	Campaign(ctx context.Context) error
}

// adaptiveTransport is a RaftTransport that adjusts itself to the node's timers and state. rafttransport.Transport
// implements it.
type adaptiveTransport interface {
	SetTimeouts(heartbeat, election time.Duration)
	SetEngine(rafttransport.Engine)
}

var _ adaptiveTransport = (*rafttransport.Transport)(nil)

// Control sends and serves the RPCs between nodes that are not Raft's own, such as pings and forwarded proposals.
// transport.Endpoint implements it.
type Control interface {
	Call(ctx context.Context, to fsm.NodeID, family transport.Family, method string, req, resp any) error
	Handle(family transport.Family, method string, h transport.Handler)
}

// Config is the configuration of a [Node].
type Config struct {
	Self cluster.Identity
	// Member is this node's description of itself. Role and State are ignored.
	Member      fsm.Member
	Dir         string // holds only the log, the stable store and the snapshots
	IdentityDir string // holds the files that record which node owns the store and how far its log had advanced
	Transport   RaftTransport
	Control     Control
	Timers      Timers // the zero value means DefaultTimers
	// Bootstrap creates a cluster with this node as its only voter. Open fails if the node already has state.
	Bootstrap   bool
	ClusterName string        // the name that Bootstrap gives the cluster
	StallLimit  time.Duration // the timeout of one log write or one apply; the default is 10 s
	Snapshots   SnapshotPolicy
	Logger      *slog.Logger // may be nil; it must not block, because it is called just before Exit
	Now         func() time.Time
	// Exit ends the process when it would be unsafe to continue: the log hangs or is damaged, the state machine hangs,
	// or a second process uses this identity. In tests it may return.
	Exit func(code int, reason string)
	// Early lets this voter start an election before its timeout when the leader's process has died. Nil disables that.
	Early *early.Outside
	// ProbeDisk makes one small synced write to the disk that holds Dir. If it is nil, the disk is assumed to be fast
	// and healthy.
	ProbeDisk func() error
	// WrapLog, WrapStable and WrapSnapshots let a test intercept the node's disk access. They are nil in production.
	WrapLog       func(Log) Log
	WrapStable    func(Stable) Stable // the stable store holds the term and the vote
	WrapSnapshots func(Snapshots) Snapshots
	// Applied lets a test compare replicas. It is called on the library's apply goroutine with the state's hash, after
	// every entry and every restored snapshot. It is nil in production.
	Applied func(index uint64, hash [32]byte)

	// These test hooks can block an apply, or a write of the file that records the applied index (the high-water mark).
	// They are nil in production.
	beforeApply, beforeMark func()
}

// These are aliases of the library's stores, so that test harnesses do not have to import the library.
type (
	Log       = raft.LogStore
	Stable    = raft.StableStore
	Snapshots = raft.SnapshotStore
)

// These are the codes that are passed to Config.Exit. They follow sysexits(3).
const (
	ExitStorage    = 74
	ExitSuperseded = 70
	ExitHung       = 70
)

func (c *Config) setDefaults() error {
	if c.Timers == (Timers{}) {
		c.Timers = DefaultTimers()
	}
	// The leader's lease must not exceed the heartbeat timeout, so shorten the default lease if only the heartbeat
	// timeout was lowered.
	if c.Timers.LeaderLeaseTimeout == DefaultTimers().LeaderLeaseTimeout {
		c.Timers.LeaderLeaseTimeout = min(c.Timers.LeaderLeaseTimeout, c.Timers.HeartbeatTimeout)
	}
	if c.StallLimit == 0 {
		c.StallLimit = defaultStallLimit
	}
	c.Snapshots = c.Snapshots.withDefaults()
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.beforeApply == nil {
		c.beforeApply = func() {}
	}
	if c.beforeMark == nil {
		c.beforeMark = func() {}
	}
	if c.Exit == nil {
		c.Exit = func(int, string) {}
	}
	return c.Timers.validate()
}

func openStore(c Config) (*storage.Store, error) {
	return storage.Open(storage.Options{Self: c.Self, Dir: c.Dir, IdentityDir: c.IdentityDir, Bootstrap: c.Bootstrap, Logger: c.Logger, Now: c.Now})
}
