// This file counts the snapshots that could not be written, so that an alert can report them.

package raftnode

import (
	"sync/atomic"

	"github.com/hashicorp/raft"
)

type countedSnapshots struct {
	raft.SnapshotStore
	failures *atomic.Uint64
}

func (s countedSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(v, index, term, c, cIndex, t)
	if err != nil {
		s.failures.Add(1)
		return nil, err
	}
	return &countedSink{SnapshotSink: sink, failures: s.failures}, nil
}

// countedSink wraps a snapshot sink to count failed snapshots. It counts each only once, although both the state
// machine and the library close or cancel a sink.
type countedSink struct {
	raft.SnapshotSink
	failures *atomic.Uint64
	counted  bool
}

func (s *countedSink) fail() {
	if !s.counted {
		s.counted = true
		s.failures.Add(1)
	}
}

func (s *countedSink) Close() error {
	err := s.SnapshotSink.Close()
	if err != nil {
		s.fail()
	}
	return err
}

func (s *countedSink) Cancel() error {
	s.fail()
	return s.SnapshotSink.Cancel()
}
