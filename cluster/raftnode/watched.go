// Timing the writes other than appends: snapshots, log deletions and the high-water mark. When it installs a snapshot
// the library does the first two on its main loop, so a disk that hangs there blocks everything.

package raftnode

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// several is a timer for concurrent operations. It reports the oldest.
type several struct {
	timer
	mu    sync.Mutex
	under []*time.Time
}

// start registers an operation and returns the function that ends it.
func (s *several) start(now time.Time) (stop func()) {
	op := &now
	s.change(func() { s.under = append(s.under, op) })
	return func() {
		s.change(func() { s.under = slices.DeleteFunc(s.under, func(t *time.Time) bool { return t == op }) })
	}
}

func (s *several) change(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
	if len(s.under) == 0 {
		s.stop()
		return
	}
	s.since.Store(s.under[0])
}

// watchedSnapshots wraps a snapshot store and times its writes.
type watchedSnapshots struct {
	raft.SnapshotStore
	log *logStore
}

func (s watchedSnapshots) Create(
	version raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	defer s.log.otherWrites.start(s.log.now())()
	sink, err := s.SnapshotStore.Create(version, index, term, conf, confIndex, t)
	if err != nil {
		return nil, err
	}
	return watchedSink{sink, s.log}, nil
}

type watchedSink struct {
	raft.SnapshotSink
	log *logStore
}

func (s watchedSink) Write(b []byte) (int, error) {
	defer s.log.otherWrites.start(s.log.now())()
	return s.SnapshotSink.Write(b)
}

func (s watchedSink) Close() error {
	defer s.log.otherWrites.start(s.log.now())()
	return s.SnapshotSink.Close()
}

func (s watchedSink) Cancel() error {
	defer s.log.otherWrites.start(s.log.now())()
	return s.SnapshotSink.Cancel()
}
