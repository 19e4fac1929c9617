// This file wraps the Raft library. No other part of a node holds a *raft.Raft or interprets the library's errors.

package raftnode

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// library is the running instance of hashicorp/raft. It translates between the library's types and ours, makes its
// blocking calls cancellable, and contains the workarounds in workarounds.go.
type library struct {
	raft    *raft.Raft
	cfg     *Config
	machine *machine

	// transitions receives true when this node becomes the Raft leader and false when it steps down. The library
	// blocks when the channel is full, so it must be read for as long as the node runs.
	transitions chan bool
	// calls tracks the goroutines that are waiting for a raft.Future.
	calls tasks.Group
	// stopped is closed when the library has shut down.
	stopped chan struct{}
	// refusals measures how long the Raft library has been refusing new entries because of a leadership transfer.
	refusals timer
	// campaignTimeout is the longest duration that the running Raft election timer may have been set to. Only setTimers uses it.
	campaignTimeout time.Duration
	// heartbeatTimeout is the present heartbeat timeout, in nanoseconds.
	heartbeatTimeout atomic.Int64
}

// libraryStores are the stores that the library reads and writes.
type libraryStores struct {
	log       raft.LogStore
	stable    stableStore
	snapshots raft.SnapshotStore
}

// startLibrary starts the Raft library. With cfg.Bootstrap it first stores a configuration in which this node is the
// only voter.
func startLibrary(cfg *Config, m *machine, stores libraryStores) (*library, error) {
	l := &library{cfg: cfg, machine: m, transitions: make(chan bool, 16), stopped: make(chan struct{})}
	settings := librarySettings(cfg, l.transitions)
	log, err := raft.NewLogCache(trailingLogs/2, stores.log)
	if err != nil {
		return nil, err
	}
	if cfg.Bootstrap {
		founders := raft.Configuration{Servers: []raft.Server{{ID: settings.LocalID, Address: serverAddress(cfg.Self.Node)}}}
		stable := stores.stable
		stable.once = true
		if err := raft.BootstrapCluster(settings, log, stable, stores.snapshots, cfg.Transport, founders); err != nil {
			return nil, cluster.ErrStoreFailed.Wrap(err, "bootstrap")
		}
	}
	l.heartbeatTimeout.Store(int64(settings.HeartbeatTimeout))
	transport := l.transport(stores.stable.log)
	if l.raft, err = raft.NewRaft(settings, m, log, stores.stable, stores.snapshots, transport); err != nil {
		// Report an I/O failure rather than corruption, because openStore has just verified all the data that the Raft library reads.
		return nil, cluster.ErrStoreFailed.Wrap(err, "start Raft from the data in %s", cfg.Dir)
	}
	return l, nil
}

// librarySettings translates a node's configuration into the library's.
func librarySettings(cfg *Config, transitions chan<- bool) *raft.Config {
	s := raft.DefaultConfig()
	s.LocalID = serverID(cfg.Self.Node)
	s.HeartbeatTimeout = cfg.Timers.HeartbeatTimeout
	s.ElectionTimeout = cfg.Timers.ElectionTimeout
	s.LeaderLeaseTimeout = cfg.Timers.LeaderLeaseTimeout
	s.CommitTimeout = cfg.Timers.CommitTimeout
	s.SnapshotThreshold = cfg.Snapshots.Entries
	s.SnapshotInterval = snapshotInterval
	s.TrailingLogs = cfg.Snapshots.Trailing
	s.NotifyCh = transitions
	s.Logger = storage.NewLogBridge(cfg.Logger)
	s.NoLegacyTelemetry = true
	// A removed node keeps running so that it can serve diagnostics. That is safe, because the other nodes refuse its
	// connections and it cannot campaign without a vote.
	s.ShutdownOnRemove = false
	return s
}

func serverID(n fsm.NodeID) raft.ServerID { return raft.ServerID(n.String()) }

func serverAddress(n fsm.NodeID) raft.ServerAddress { return raft.ServerAddress(n.String()) }

// noteAppending tells the transport the Raft log's last index. Until the log grows, the transport may hold back empty
// AppendEntries requests, which only carry the commit index. An index of 0 makes it send those requests and stop holding any back.
func noteAppending(t RaftTransport, last uint64) {
	if t, ok := t.(interface{ Appending(uint64) }); ok {
		t.Appending(last)
	}
}

func (l *library) term() uint64        { return l.raft.CurrentTerm() }
func (l *library) lastIndex() uint64   { return l.raft.LastIndex() }
func (l *library) commitIndex() uint64 { return l.raft.CommitIndex() }

// lastContact returns when this node last received a message from its leader.
func (l *library) lastContact() time.Time { return l.raft.LastContact() }

// inLeaderState reports whether this node is the Raft leader. It may not have applied the entries of earlier terms yet.
func (l *library) inLeaderState() bool { return l.raft.State() == raft.Leader }

// leadsIn reports whether this node is the Raft leader of exactly this term. It reads the term before and after the
// state, to detect leadership that was lost and won again in between.
func (l *library) leadsIn(term uint64) bool {
	return l.term() == term && l.inLeaderState() && l.term() == term
}

// followsIn reports whether this node is a follower in exactly this term.
func (l *library) followsIn(term uint64) bool {
	return l.raft.State() == raft.Follower && l.term() == term
}

// leader returns the current Raft leader, which may be this node.
func (l *library) leader() (id fsm.NodeID, known bool) {
	_, server := l.raft.LeaderWithID()
	if server == "" {
		return fsm.NodeID{}, false
	}
	id, err := fsm.ParseNodeID(string(server))
	return id, err == nil
}

// suffrage returns the voters and nonvoters of the newest Raft configuration in this node's log, whether or not it is committed.
func (l *library) suffrage() Suffrage { return suffrageOf(l.raft.GetConfiguration().Configuration()) }

// await runs f in a goroutine that Close waits for, and returns when f returns or ctx is done. The library's futures
// have no deadline, and they never resolve while the disk hangs.
func (l *library) await(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	if !l.calls.Go(func() { done <- f() }) {
		return cluster.ErrEngineClosed
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return cluster.ErrTimeout.Wrap(ctx.Err(), "")
	}
}

// apply appends an encoded proposal to the log and waits for the state machine's result.
func (l *library) apply(ctx context.Context, data []byte) (cluster.Commit, error) {
	timeout := enqueueTimeout(ctx)
	var result applied
	err := l.await(ctx, func() error {
		future := l.raft.Apply(data, timeout)
		err := l.wait(future)
		l.noteRefusal(err)
		if err == nil {
			result = future.Response().(applied)
		}
		return err
	})
	if err != nil {
		return cluster.Commit{}, appendError(err)
	}
	return result.commit, result.err
}

// enqueueTimeout returns how long the library may take to accept a request. It is never 0, which would mean no limit.
func enqueueTimeout(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return max(time.Millisecond, time.Until(deadline))
	}
	return cluster.DefaultRequestTimeout
}

// appendError converts the library's error for an entry. The result says either that the entry was certainly not
// appended, or that the outcome is unknown.
func appendError(err error) error {
	var typed *cluster.Error
	switch {
	case errors.As(err, &typed):
		return err
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return cluster.ErrNotLeader.Wrap(err, "")
	case errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrRaftShutdown), errors.Is(err, raft.ErrAbortedByRestore):
		return ErrOutcomeUnknown.Wrap(err, "")
	}
	e := cluster.ErrStoreFailed.Wrap(err, "the write failed, but the log entry may still have been stored on this node or on others")
	e.OutcomeUnknown = true
	return e
}

// barrier blocks until every entry that was committed before the call has been applied. Call it through await.
func (l *library) barrier() error {
	future := l.raft.Barrier(0)
	err := l.wait(future)
	l.noteRefusal(err)
	if err != nil {
		return err
	}
	if entry, ok := future.(raft.IndexFuture); ok {
		l.machine.pass(entry.Index())
	}
	return nil
}

// verifyLeadership asks a majority to confirm that this node is still the leader. It then waits until all earlier log entries have been applied.
func (l *library) verifyLeadership(ctx context.Context) error {
	return l.await(ctx, func() error {
		if err := l.wait(l.raft.VerifyLeader()); err != nil {
			return err
		}
		return l.barrier()
	})
}

// transferLeadership transfers leadership to target. If target is zero, the library picks the voter with the longest
// log. The library does not check that a named target has a vote, so the caller must.
func (l *library) transferLeadership(ctx context.Context, target fsm.NodeID) error {
	err := l.await(ctx, func() error {
		if target.IsZero() {
			return l.wait(l.raft.LeadershipTransfer())
		}
		return l.wait(l.raft.LeadershipTransferToServer(serverID(target), serverAddress(target)))
	})
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader):
		return cluster.ErrNotLeader
	}
	return cluster.ErrNoQuorum.Wrap(err, "leadership was not handed over")
}

// suffrageChange is a kind of change to the Raft configuration.
type suffrageChange int

const (
	addNonvoter suffrageChange = iota
	addVoter
	removeServer
)

// changeSuffrage adds a voter or non-voter to the Raft configuration, or removes a node. It returns
// ErrConfigurationMoved unless the newest configuration is still the one at the given log index.
func (l *library) changeSuffrage(ctx context.Context, change suffrageChange, node fsm.NodeID, previous uint64) error {
	err := l.await(ctx, func() error {
		switch change {
		case addNonvoter:
			return l.wait(l.raft.AddNonvoter(serverID(node), serverAddress(node), previous, enqueueTimeout(ctx)))
		case addVoter:
			return l.wait(l.raft.AddVoter(serverID(node), serverAddress(node), previous, enqueueTimeout(ctx)))
		default:
			return l.wait(l.raft.RemoveServer(serverID(node), previous, enqueueTimeout(ctx)))
		}
	})
	switch {
	case err == nil:
		return nil
	case isStaleConfiguration(err):
		return ErrConfigurationMoved.Wrap(err, "")
	}
	return appendError(err)
}

// snapshot takes a snapshot and compacts the log. It succeeds without doing so if nothing has changed.
func (l *library) snapshot(ctx context.Context) error {
	err := l.await(ctx, func() error { return l.wait(l.raft.Snapshot()) })
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return err
}

// drain refuses new calls and gives those in progress some time to finish. Call it before shutdown,
// because a stopped Raft library never answers the requests that it has queued.
func (l *library) drain() { l.calls.WaitAtMost(drainBound) }

// shutdown stops the library. It blocks for as long as the disk hangs.
func (l *library) shutdown() error {
	future := l.raft.Shutdown()
	// Let the transport send the AppendEntries requests that it is holding back, or the Raft library's shutdown would wait for them.
	noteAppending(l.cfg.Transport, 0)
	err := future.Error()
	close(l.stopped)
	l.drain()
	return err
}

// closeTransport closes the transport in order to stop the Raft library's heartbeats. Nothing else can stop them while the library's main loop is blocked.
func (l *library) closeTransport() {
	if t, ok := l.cfg.Transport.(raft.WithClose); ok {
		_ = t.Close()
	}
}
