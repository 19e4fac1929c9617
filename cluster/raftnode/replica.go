// This file connects a node's files to its state machine, and keeps the high-water mark, a file that records the
// applied index, up to date.

package raftnode

import (
	"errors"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// replica is this node's copy of the log and of the state. It exists before the Raft library starts, and the library
// drives it.
type replica struct {
	cfg     *Config
	life    *lifecycle
	store   *storage.Store
	log     *logStore
	machine *machine

	// published wakes watermarkLoop after the state machine has published a view.
	published chan struct{}
	// snapshotFailures counts the snapshots that were begun and not completed.
	snapshotFailures atomic.Uint64
	// lostFile caches the result of store.LostFile, which checks for a missing Raft file. Each disk probe updates it.
	lostFile atomic.Pointer[string]
}

// newReplica returns the replica of an opened store. The callback "applied" is called on the Raft library's apply goroutine whenever the applied index
// rises.
func newReplica(cfg *Config, life *lifecycle, store *storage.Store, applied func(index uint64)) *replica {
	r := &replica{cfg: cfg, life: life, store: store, published: make(chan struct{}, 1)}
	store.High.Writing = cfg.beforeMark

	m := newMachine(store.Found.State, cfg.Now)
	m.published = func(fsm.View) {
		life.changes.Notify()
		wake(r.published)
	}
	m.caughtUp = func(index uint64) {
		store.High.RaiseApplied(index)
		applied(index)
	}
	m.fail = life.fail
	m.revoking = r.persistRevocation
	m.before = cfg.beforeApply
	m.hashed = cfg.Applied
	if c := store.Found.Configuration; c != nil {
		m.configure(&configuration{index: c.Index, suffrage: suffrageOf(c.Servers)})
	}
	r.machine = m

	r.log = &logStore{
		LogStore: wrapped[Log](store.Log, cfg.WrapLog),
		now:      cfg.Now,
		broken:   r.readFailed,
		failed:   r.writeFailed,
		writing:  func(last uint64) { noteAppending(cfg.Transport, last) },
	}
	return r
}

// wrapped returns wrap(store), or store itself if wrap is nil. Tests use such wrappers to intercept Raft's storage.
func wrapped[S any](store S, wrap func(S) S) S {
	if wrap == nil {
		return store
	}
	return wrap(store)
}

// libraryStores returns the log, stable and snapshot stores to pass to hashicorp/raft. They report the duration of their
// writes to the watchdog. They also update `growth`, which counts the bytes appended since the last Raft snapshot.
func (r *replica) libraryStores(growth *logGrowth) (libraryStores, error) {
	r.log.wrote = growth.wrote
	r.store.Snapshots.Completed = func(index uint64, c raft.Configuration) {
		growth.reset()
		// Record only the snapshot's Raft configuration, because its state has not been applied yet. Restore advances the applied index later.
		r.machine.configure(&configuration{index: index, suffrage: suffrageOf(c)})
	}
	log, err := newInstalledLog(r.log, r.store.Snapshots, func(e *cluster.Error) { r.life.exit(ExitStorage, e) })
	if err != nil {
		return libraryStores{}, err
	}
	stable := wrapped[Stable](r.store.Stable, r.cfg.WrapStable)
	snapshots := wrapped[Snapshots](r.store.Snapshots, r.cfg.WrapSnapshots)
	return libraryStores{
		log:       log,
		stable:    stableStore{StableStore: stable, high: r.store.High, log: r.log, stop: r.life.running},
		snapshots: watchedSnapshots{countedSnapshots{snapshots, &r.snapshotFailures}, r.log},
	}, nil
}

func (r *replica) start() { r.life.diskLoops.Go(r.watermarkLoop) }

// view returns the newest committed view.
func (r *replica) view() fsm.View { return r.machine.current() }

// readFailed exits cleanly after a failed log read, before the library panics on the error.
func (r *replica) readFailed(err error) {
	r.life.exit(ExitStorage, cluster.ErrStoreCorrupt.Wrap(err, "the Raft log was damaged while in use"))
}

// writeFailed exits after any write error except a full disk. The disk's content is then unknown, and a leader that
// continued could acknowledge entries that are not stored.
func (r *replica) writeFailed(err error) {
	e := cluster.ErrStoreFailed.Wrap(err, "a write to the Raft log failed")
	if spaceMayReturn(err) {
		r.cfg.Logger.Error("a write to the Raft log failed", "code", e.Code, "error", err, "hint", e.Hint)
		return
	}
	r.life.exit(ExitStorage, e)
}

// watermarkLoop saves the last applied log index to disk every markInterval. A restarted node replays its log only up to that index,
// and can connect only to the members that it finds there. So the loop also saves the index immediately after a membership change.
func (r *replica) watermarkLoop() {
	tick := tasks.NewTicker(markInterval)
	defer tick.Stop()
	config := r.view().Config
	for {
		select {
		case <-r.life.running.Done():
			return
		case <-tick.C:
		case <-r.published:
			previous := config
			if config = r.view().Config; config == previous {
				continue
			}
		}
		r.flushWatermark()
	}
}

// persistRevocation writes the applied log index to disk before a credential's revocation becomes visible. After
// a restart, a node replays its log only up to the stored index, until it hears from a leader. With an outdated
// index, it would accept the revoked credential again. No other kind of log entry waits for this write.
func (r *replica) persistRevocation(index uint64) {
	r.store.High.RaiseApplied(index)
	r.flushWatermark()
}

// flushWatermark writes the last applied log index to disk. The watchdog times this write, so that it notices a hung disk
// even on an idle node that appends no entries. That matters because a hung disk would block Raft when it next saves a term.
func (r *replica) flushWatermark() {
	finished := r.log.otherWrites.start(r.cfg.Now())
	err := r.store.High.Flush()
	finished()
	if err != nil {
		r.cfg.Logger.Warn("the applied log index could not be written to disk", "code", cluster.ErrStoreFailed.Code, "error", err)
	}
}

// close saves the last applied log index in the high-water mark file, and closes the storage. The Raft library must already have shut down.
func (r *replica) close() error {
	r.store.High.RaiseApplied(r.view().Index)
	return errors.Join(r.store.High.Flush(), r.store.Close())
}
