// The engine's configuration. Every dependency is passed in.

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
	// Confirmed is the send time of the newest append that a majority of voters,
	// this node included, acknowledged in the term; zero when none was.
	Confirmed(term uint64, voters []fsm.NodeID) time.Time
	// Peers is the replication progress by follower.
	Peers() []rafttransport.Peer
	// Heard is when the newest append from a node was received; zero if there was none.
	Heard(fsm.NodeID) time.Time
	// Campaign makes this node stand for election at once; it gives up when ctx ends.
	Campaign(ctx context.Context) error
}

// adaptiveTransport is a RaftTransport that follows the engine's state. rafttransport.Transport implements it.
type adaptiveTransport interface {
	SetTimeouts(heartbeat, election time.Duration)
	SetEngine(rafttransport.Engine)
}

var _ adaptiveTransport = (*rafttransport.Transport)(nil)

// Control sends and serves calls of the control family. transport.Endpoint implements it.
type Control interface {
	Call(ctx context.Context, to fsm.NodeID, family transport.Family, method string, req, resp any) error
	Handle(family transport.Family, method string, h transport.Handler)
}

// Config describes one node's engine.
type Config struct {
	Self cluster.Identity
	// Member is this node's description of itself. Role and State are ignored.
	Member      fsm.Member
	Dir         string // log, stable store and snapshots; nothing else
	IdentityDir string // identity marker and high-water mark
	Transport   RaftTransport
	Control     Control
	Timers      Timers // zero: DefaultTimers
	// Bootstrap creates the cluster with this node as its only voter; refused over existing state.
	Bootstrap   bool
	ClusterName string        // used by Bootstrap
	StallLimit  time.Duration // timeout of one log write or one apply; 0: 10 s
	Snapshots   SnapshotPolicy
	Logger      *slog.Logger // nil: nothing is logged. It must not block, because it is called just before Exit
	Now         func() time.Time
	// Exit ends the process when going on would be unsafe (a hung or damaged log,
	// a hung state machine, a second process under this identity). It may return in tests.
	Exit func(code int, reason string)
	// Early lets this voter campaign before its election timeout when the leader's process has died; nil disables
	// that.
	Early *early.Outside
	// ProbeDisk makes one small synced write on the disk of Dir. If it is nil, the disk counts as fast and sound.
	ProbeDisk func() error
	// WrapLog, WrapStable and WrapSnapshots let a test intercept the engine's disk access; nil in production.
	WrapLog       func(Log) Log
	WrapStable    func(Stable) Stable // term and vote
	WrapSnapshots func(Snapshots) Snapshots
	// Applied lets a test compare replicas. It receives the state's hash after every entry and every restored
	// snapshot, on the library's apply goroutine; nil in production.
	Applied func(index uint64, hash [32]byte)

	// Test hooks that can block an apply or a write of the high-water mark; nil in production.
	beforeApply, beforeMark func()
}

// The library's stores, named here so that harnesses need not import the library.
type (
	Log       = raft.LogStore
	Stable    = raft.StableStore
	Snapshots = raft.SnapshotStore
)

// Exit codes of Config.Exit, as in sysexits.
const (
	ExitStorage    = 74
	ExitSuperseded = 70
	ExitHung       = 70
)

func (c *Config) setDefaults() error {
	if c.Timers == (Timers{}) {
		c.Timers = DefaultTimers()
	}
	if c.Timers.LeaderLeaseTimeout == DefaultTimers().LeaderLeaseTimeout { // the default follows a shorter heartbeat timeout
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
