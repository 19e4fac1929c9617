// This file measures the duration of disk writes other than appends: snapshots, log deletions and the high-water mark file. The Raft library writes an
// installed snapshot and deletes the log on its main loop, so a disk that hangs there blocks everything.

package raftnode

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// multiTimer is a timer for concurrent operations. It reports the oldest one that is still running.
type multiTimer struct {
	timer
	mu      sync.Mutex
	running []*time.Time
}

// start registers an operation and returns the function that ends it.
func (s *multiTimer) start(now time.Time) (stop func()) {
	op := &now
	s.change(func() { s.running = append(s.running, op) })
	return func() {
		s.change(func() { s.running = slices.DeleteFunc(s.running, func(t *time.Time) bool { return t == op }) })
	}
}

func (s *multiTimer) change(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
	if len(s.running) == 0 {
		s.stop()
		return
	}
	s.since.Store(s.running[0])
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
