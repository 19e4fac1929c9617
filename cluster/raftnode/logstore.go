// This file wraps the log store and the stable store, in order to time writes, count bytes, record the durable term and
// report failures.

package raftnode

import (
	"context"
	"errors"
	"io/fs"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
)

// logStore wraps a raft.LogStore. It turns bolt's panics into errors, because a panic that reaches one of the
// library's goroutines cannot be recovered.
type logStore struct {
	raft.LogStore
	now    func() time.Time
	broken func(error) // called when a read fails, which means that the log was damaged while the node ran
	failed func(error) // called when a write fails; the library then steps down

	// dead is set when a write fails and leaves the disk's content unknown. No write is attempted after that, because a
	// repeated fsync can succeed although the first one lost the data.
	dead atomic.Bool

	writing func(last uint64) // called before entries are written; may be nil
	wrote   func([]*raft.Log)

	logWrite, stableWrite timer
	otherWrites           multiTimer // measures the duration of log deletions, snapshots and writes of the high-water mark file

	stableStored atomic.Pointer[time.Time] // the time at which the last write of a term or vote finished
	fullAt       atomic.Pointer[time.Time] // when a full disk refused entries, or nil if later ones were stored
}

func (s *logStore) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

func (s *logStore) StoreLogs(entries []*raft.Log) error {
	if s.writing != nil && len(entries) > 0 {
		s.writing(entries[len(entries)-1].Index)
	}
	s.logWrite.start(s.now())
	defer s.logWrite.stop()
	if err := s.write(func() error { return s.LogStore.StoreLogs(entries) }); err != nil {
		if spaceMayReturn(err) {
			s.fullAt.Store(new(s.now()))
		}
		return err
	}
	s.fullAt.Store(nil)
	s.wrote(entries)
	return nil
}

// write performs one write of log entries, a term or a vote, and reports its failure.
func (s *logStore) write(do func() error) error {
	if s.dead.Load() {
		return errStoreDead
	}
	err := storage.Guarded(storage.LogFile, do)
	if err != nil {
		if !spaceMayReturn(err) {
			s.dead.Store(true)
		}
		s.failed(err)
	}
	return err
}

var errStoreDead = errors.New("an earlier write to the Raft log failed, so no further writes are attempted")

// spaceMayReturn reports whether a write failed on a full disk before anything was synced. Such a write was rolled
// back, and can be retried when there is space.
func spaceMayReturn(err error) bool {
	var path *fs.PathError
	full := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
	return full && errors.As(err, &path) && path.Op == "write" && !errors.Is(err, storage.ErrStoredUnmarked)
}

func (s *logStore) GetLog(index uint64, entry *raft.Log) error {
	err := storage.Guarded(storage.LogFile, func() error {
		err := s.LogStore.GetLog(index, entry)
		if errors.Is(err, raft.ErrLogNotFound) {
			return nil
		}
		return err
	})
	if err != nil {
		s.broken(err)
		return err
	}
	if entry.Index != index {
		return raft.ErrLogNotFound
	}
	return nil
}

func (s *logStore) DeleteRange(low, high uint64) error {
	defer s.otherWrites.start(s.now())()
	return s.write(func() error { return s.LogStore.DeleteRange(low, high) })
}

// stableStore holds the term and the vote. After saving a term, it also records the term in the high-water mark, a
// separate file that reveals a store that was rolled back. In this order the mark never exceeds what the store holds.
//
// The library panics if it cannot save a term or a vote. A write is therefore retried here while the disk is full, and
// never returns after any other error. Meanwhile this node neither votes nor leads, and the watchdog treats the wait as
// a hung log write. The retries can be removed when the library handles these errors.
type stableStore struct {
	raft.StableStore
	high *storage.HighWater
	log  *logStore
	stop context.Context
	once bool // If once is true, a failed write is not retried. It is set during bootstrap, before the node has cast any vote.
}

const stableRetry = 100 * time.Millisecond

func (s stableStore) Set(key, value []byte) error {
	return s.persist(func() error { return s.StableStore.Set(key, value) })
}

// SetUint64 stores a value, but skips the write if the value is unchanged. This matters at startup, when the Raft library writes back
// the term that it has just read. On a hung or full disk, that write would block Open forever, because the watchdog is not running yet.
func (s stableStore) SetUint64(key []byte, value uint64) error {
	if was, err := s.GetUint64(key); was == value && (err == nil || errors.Is(err, raftboltdb.ErrKeyNotFound)) {
		if string(key) == storage.KeyCurrentTerm {
			// The term is already stored, but a crash may have left an older term in the high-water mark file, so
			// update that file. The error is ignored, because watermarkLoop retries.
			_ = s.high.RaiseTerm(value)
		}
		return nil
	}
	return s.persist(func() error {
		if err := s.StableStore.SetUint64(key, value); err != nil {
			return err
		}
		if string(key) == storage.KeyCurrentTerm {
			return s.high.RaiseTerm(value)
		}
		return nil
	})
}

func (s stableStore) persist(write func() error) error {
	s.log.stableWrite.start(s.log.now())
	defer s.log.stableWrite.stop()
	for {
		err := s.log.write(write)
		if err == nil || s.once {
			s.log.stableStored.Store(new(s.log.now()))
			return err
		}
		select {
		case <-time.After(stableRetry):
		case <-s.stop.Done():
			// End this goroutine without returning. An error would make the Raft library panic, and nil would grant a vote that is not saved.
			runtime.Goexit()
		}
	}
}
