// This file tests elections on slow disks.

package raftnode

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
)

// slowTerms wraps Raft's stable store so that writing a term takes one second. It also detects whether the stored term ever decreases.
type slowTerms struct {
	Stable
	writing, lowered atomic.Bool
}

func (s *slowTerms) SetUint64(key []byte, value uint64) error {
	was, _ := s.GetUint64(key)
	err := s.Stable.SetUint64(key, value)
	if string(key) == storage.KeyCurrentTerm {
		s.lowered.CompareAndSwap(false, value < was)
		s.writing.Store(true)
		<-time.After(time.Second)
	}
	return err
}

// restartWithSlowTerms restarts a follower with a slow stable store, and with a disk probe that is equally slow.
func (w *wires) restartWithSlowTerms(m *member) *slowTerms {
	slow := &slowTerms{}
	w.kill(m)
	m.start(w.plug(m), func(c *Config) {
		c.WrapStable = func(s Stable) Stable { slow.Stable = s; return slow }
		c.ProbeDisk = func() error { <-time.After(250 * time.Millisecond); return nil }
	})
	w.settle()
	return slow
}

func TestSlowDisksDoNotCauseASplitVote(t *testing.T) {
	wired(t, func(t *testing.T, w *wires) {
		leader := w.leader()
		followers := w.others(leader)
		for _, m := range followers {
			w.restartWithSlowTerms(m)
		}
		term := w.term()
		w.crash(leader)
		w.leader(followers...)
		require.Equal(t, term+1, w.term(), "the votes were split")
	})
}

func TestLateHeartbeatDoesNotLowerTheStoredTerm(t *testing.T) {
	wired(t, func(t *testing.T, w *wires) {
		leader := w.leader()
		followers := w.others(leader)
		a, b := w.restartWithSlowTerms(followers[0]), w.restartWithSlowTerms(followers[1])
		term := w.term()
		w.sim.Isolate(w.ports[leader.id])
		w.eventually(func() bool { return a.writing.Load() || b.writing.Load() })
		candidate := followers[0]
		if b.writing.Load() {
			candidate = followers[1]
		}

		w.sim.HealAll()
		from := []byte(serverID(leader.id))
		heartbeat := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: from, Addr: from}, Term: term}
		sent := time.Now()
		// The error is ignored, because the reply may time out.
		_ = leader.cfg.Transport.AppendEntries(serverID(candidate.id), serverAddress(candidate.id), heartbeat, &raft.AppendEntriesResponse{})
		w.settle()
		require.True(t, candidate.cfg.Transport.Heard(leader.id).After(sent), "the heartbeat has not arrived")
		require.False(t, a.lowered.Load() || b.lowered.Load())
	})
}

func TestShortHeartbeatTimeoutIsAcceptedWithTheDefaultLeaderLease(t *testing.T) {
	c := Config{Timers: DefaultTimers()}
	c.Timers.HeartbeatTimeout = 300 * time.Millisecond
	require.NoError(t, c.setDefaults())
}

// Two followers lose their leader while their disks are so slow that an election may take 16 s. Their first
// election attempts fail. Once the disks recover, the followers must retry without waiting for those long timeouts.
func TestElectionTimerShrinksWhenTheDiskRecovers(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		followers := f.others(leader)
		var fsync atomic.Int64
		fsync.Store(int64(time.Second))
		for _, m := range followers {
			m.close()
			m.start(func(c *Config) { c.ProbeDisk = func() error { <-time.After(time.Duration(fsync.Load())); return nil } })
			f.eventually(func() bool { return m.node.conditions.current().timers.Election == 16*time.Second })
		}
		followers[0].link(followers[1], false)
		f.leader().connect(false)
		for _, m := range followers {
			f.eventually(func() bool { return m.node.lib.raft.State() == raft.Candidate })
		}
		<-time.After(time.Second)

		fsync.Store(int64(time.Millisecond))
		followers[0].link(followers[1], true)
		recovered := time.Now()
		f.leader(followers...)
		require.Less(t, time.Since(recovered), 10*time.Second)
	})
}
