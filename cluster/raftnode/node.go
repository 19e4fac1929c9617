// Package raftnode is the distributed coordination engine: cluster.Backend on hashicorp/raft.
package raftnode

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/early"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/reports"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

// Node is one member's engine. All methods are safe for concurrent use.
type Node struct {
	cfg     Config
	lib     *library
	store   *storage.Store
	log     *logStore
	machine *machine

	confirmed confirmation
	reports   reports.Store
	hints     cluster.Hints
	readyTerm atomic.Uint64                // the term whose barrier has passed here; 0 when none
	founded   atomic.Bool                  // this process proposed InitCluster
	observed  atomic.Pointer[cluster.View] // an observer's view; nil on every other node
	failure   atomic.Pointer[cluster.Error]
	reporter  atomic.Pointer[func() cluster.HealthReport]

	early *early.Watch // nil: elections wait for the timers

	// handoverTimeout is the election timeout under which the last leadership transfer began.
	handoverTimeout atomic.Int64

	probe     diskProbe
	monitored atomic.Pointer[monitorResult]
	assessed  atomic.Pointer[datedAssessment] // this node's own while it leads, otherwise its leader's

	volume     volume
	snapshotAt atomic.Uint64 // applied index of the last snapshot that this node asked for

	turned  chan struct{} // leadership may have changed
	remark  chan struct{} // the high-water mark must be written now
	stop    context.Context
	cancel  context.CancelFunc
	sound   context.Context // cancelled with stop, and at the first failure
	giveUp  context.CancelFunc
	loops   sync.WaitGroup
	marks   sync.WaitGroup // markLoop and probeLoop, which can block on a hung disk
	closing sync.Once
	closed  error

	snapshotFailures atomic.Uint64
}

var _ cluster.Backend = (*Node)(nil)

// Open starts the engine. If the store fails a check, Open returns a StorageFailure with a specific code and changes
// no file. A node with no state and no Bootstrap waits to be added; it never founds a cluster by itself.
func Open(cfg Config) (*Node, error) {
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	st, err := openStore(cfg)
	if err != nil {
		return nil, err
	}
	n := &Node{
		cfg: cfg, store: st,
		turned: make(chan struct{}, 1), remark: make(chan struct{}, 1),
		volume: volume{limit: cfg.Snapshots.Bytes, full: make(chan struct{}, 1)},
	}
	n.reports.Clear()
	n.monitored.Store(&monitorResult{timers: cfg.Timers.adaptable()})
	n.stop, n.cancel = context.WithCancel(context.Background())
	n.sound, n.giveUp = context.WithCancel(n.stop)
	if err := n.start(); err != nil {
		n.cancel()
		n.loops.Wait()
		return nil, errors.Join(err, st.Close())
	}
	return n, nil
}

func (n *Node) start() error {
	n.machine = newMachine(n.store.Found.State, n.cfg.Now)
	n.machine.published, n.machine.caughtUp, n.machine.giveUp, n.machine.before = n.viewPublished, n.caughtUp, n.fail, n.cfg.beforeApply
	n.machine.revoking = n.markRevocation
	n.machine.hashed = n.cfg.Applied
	n.store.High.Writing = n.cfg.beforeMark
	if c := n.store.Found.Configuration; c != nil {
		n.machine.configure(&configuration{index: c.Index, suffrage: suffrageOf(c.Servers)})
	}
	var inner raft.LogStore = n.store.Log
	if n.cfg.WrapLog != nil {
		inner = n.cfg.WrapLog(inner)
	}
	appending := func(last uint64) { noteAppending(n.cfg.Transport, last) }
	n.log = &logStore{LogStore: inner, now: n.cfg.Now, broken: n.logBroken, failed: n.logFailed, writing: appending, wrote: n.volume.wrote}
	log, err := n.installed()
	if err != nil {
		return err
	}
	stable := stableStore{StableStore: n.store.Stable, high: n.store.High, log: n.log, stop: n.stop}
	if n.cfg.WrapStable != nil {
		stable.StableStore = n.cfg.WrapStable(stable.StableStore)
	}
	n.store.Snapshots.Completed = func(index uint64, c raft.Configuration) {
		n.volume.reset()
		// Record only the configuration. An installed snapshot is not applied yet; Restore advances the applied index.
		n.machine.configure(&configuration{index: index, suffrage: suffrageOf(c)})
	}
	var snapshots raft.SnapshotStore = n.store.Snapshots
	if n.cfg.WrapSnapshots != nil {
		snapshots = n.cfg.WrapSnapshots(snapshots)
	}
	snapshots = watchedSnapshots{countedSnapshots{snapshots, &n.snapshotFailures}, n.log}

	if n.lib, err = startLibrary(&n.cfg, n.machine, libraryStores{log: log, stable: stable, snapshots: snapshots}); err != nil {
		return err
	}
	n.loops.Go(func() { n.drainNotifications(n.lib.transitions) })
	n.cfg.Control.Handle(transport.FamilyControl, methodPing, n.handlePing)
	n.cfg.Control.Handle(transport.FamilyControl, methodPropose, n.handlePropose)
	if t, ok := n.cfg.Transport.(adaptiveTransport); ok {
		t.SetEngine(consensus{n})
	}
	if n.cfg.ProbeDisk != nil {
		n.marks.Go(n.probeLoop)
	}
	n.watchLeader()
	n.loops.Go(n.monitorLoop)
	n.loops.Go(n.leadLoop)
	n.loops.Go(n.pingLoop)
	n.loops.Go(n.announceLoop)
	n.marks.Go(n.markLoop)
	n.loops.Go(n.watch)
	return nil
}

// Self implements cluster.Backend.
func (n *Node) Self() cluster.Identity { return n.cfg.Self }

// Fresh reports whether this node belongs to no cluster yet. It then has no entry and no snapshot, and must be
// bootstrapped or join.
func (n *Node) Fresh() bool {
	return n.lib.lastIndex() == 0 && !n.machine.current().Initialised()
}

// Failure is why this node gave up coordination; nil while it has not.
func (n *Node) Failure() error {
	if e := n.failure.Load(); e != nil {
		return e
	}
	return nil
}

// View implements cluster.Backend.
func (n *Node) View() cluster.View {
	if v := n.observed.Load(); v != nil {
		return *v
	}
	v := cluster.View{Confirmed: n.Confirmed(), RaftTerm: n.lib.term(), Condition: n.condition()}
	v.View = n.machine.current()
	v.KnownLeader, _ = n.lib.leader()
	return v
}

func (n *Node) condition() cluster.Condition { return n.monitored.Load().condition }

// Changes implements cluster.Backend. A change of leadership also sends a notification.
func (n *Node) Changes() (<-chan struct{}, func()) { return n.hints.Subscribe() }

// SetReporter implements cluster.Backend.
func (n *Node) SetReporter(f func() cluster.HealthReport) { n.reporter.Store(&f) }

// viewPublished runs on the library's apply goroutine: it must not block.
func (n *Node) viewPublished(fsm.View) {
	n.hints.Notify()
	// Have markLoop flush the mark if the membership changed. A restart replays the log up to the mark, and can dial
	// and admit only the members that it finds there.
	select {
	case n.remark <- struct{}{}:
	default:
	}
}

// caughtUp runs on the library's apply goroutine: everything up to index is applied.
func (n *Node) caughtUp(index uint64) {
	n.store.High.RaiseApplied(index)
	n.confirmed.appliedTo(index)
}

// fail permanently stops this node from confirming its view or leading. Only the first cause is kept.
func (n *Node) fail(e *cluster.Error) {
	if !n.failure.CompareAndSwap(nil, e) {
		return
	}
	n.giveUp()
	n.cfg.Logger.Error("coordination given up", "code", e.Code, "error", e, "hint", e.Hint)
	n.hints.Notify()
	n.turn()
}

// Close implements cluster.Backend.
func (n *Node) Close() error {
	n.closing.Do(func() { n.closed = n.shutdown() })
	return n.closed
}

func (n *Node) shutdown() error {
	n.lib.drain()
	n.cancel()
	n.loops.Wait()
	done := make(chan error, 1)
	late := make(chan struct{})
	// If the disk hangs, this goroutine outlives shutdown. It closes the store when the disk recovers, so that another
	// process can open it, and logs the error that it can no longer return.
	go func() {
		err := n.lib.shutdown()
		n.marks.Wait()
		n.store.High.RaiseApplied(n.machine.current().Index)
		err = errors.Join(err, n.store.High.Flush(), n.store.Close())
		select {
		case <-late:
			n.cfg.Logger.Warn("the engine stopped at last", "error", err)
		default:
		}
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(closeBound):
		close(late)
		return ErrStoreStalled.Because("the engine did not stop within %s", closeBound)
	}
}

func (n *Node) String() string { return fmt.Sprintf("raft node %s", n.cfg.Self.Node) }
