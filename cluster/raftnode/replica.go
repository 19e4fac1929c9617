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
	// lostFile is the result of store.LostFile at the last probe of the disk.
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

// wrapped applies a test's wrapper to a store, if there is one.
func wrapped[S any](store S, wrap func(S) S) S {
	if wrap == nil {
		return store
	}
	return wrap(store)
}

// libraryStores returns the stores to pass to hashicorp/raft. They time their writes for the watchdog.
// They also count the bytes appended since the last Raft snapshot in the given logGrowth.
func (r *replica) libraryStores(growth *logGrowth) (libraryStores, error) {
	r.log.wrote = growth.wrote
	r.store.Snapshots.Completed = func(index uint64, c raft.Configuration) {
		growth.reset()
		// Record only the configuration. An installed snapshot is not applied yet; Restore advances the applied index.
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

// watermarkLoop writes the applied index (the high-water mark) to disk every markInterval, and immediately after a membership change.
// After a restart, the node replays the log only up to the mark. It can connect only with the members that the replayed entries contain.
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

// persistRevocation writes the applied index to disk before a credential's revocation becomes visible. This is the
// only case in which applying an entry waits for that write. A restart replays the log only up to the stored index.
// Without the write, a node that was killed and restarted without a leader would accept the revoked credential again.
func (r *replica) persistRevocation(index uint64) {
	r.store.High.RaiseApplied(index)
	r.flushWatermark()
}

// flushWatermark writes the applied index (the high-water mark) to disk, and lets the watchdog time the write. This
// detects a hung disk on an idle node, which may append nothing. Such a disk would also hang when Raft saves a term.
func (r *replica) flushWatermark() {
	finished := r.log.otherWrites.start(r.cfg.Now())
	err := r.store.High.Flush()
	finished()
	if err != nil {
		r.cfg.Logger.Warn("the applied log index could not be written to disk", "code", cluster.ErrStoreFailed.Code, "error", err)
	}
}

// close writes the final high-water mark and closes the files. The library must have stopped.
func (r *replica) close() error {
	r.store.High.RaiseApplied(r.view().Index)
	return errors.Join(r.store.High.Flush(), r.store.Close())
}
