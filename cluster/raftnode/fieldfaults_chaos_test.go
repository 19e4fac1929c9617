// This file holds the slow cases of fieldfaults_test.go, which write thousands of synced entries or run minutes of
// elections.

//go:build chaos

package raftnode

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// If a follower has uncommitted entries beyond the index of a snapshot that it installs, the Raft library gets stuck. The node must exit, and catch up after
// a restart.
func TestFollowerRecoversFromUncommittedEntriesBeyondASnapshot(t *testing.T) {
	t.Run("uncommitted entries", func(t *testing.T) { divergedTail(t, 2*trailingLogs) })
}

// If a killed leader restarts before the others can be sure of its death, there is no early election, and the ordinary Raft timeouts elect its successor.
// Each death must cost exactly one leader change. The test runs for ten minutes of virtual time, in which a restart is instant.
func TestChaosElectionsReplaceAQuicklyRestartedLeaderExactlyOnce(t *testing.T) {
	const deaths = 50
	counts := recordSuite(t)
	split := uint64(0)
	wired(t, func(t *testing.T, w *wires) {
		for range deaths {
			old, term, at := w.leader(), w.term(), time.Now()
			w.kill(old)
			old.start(w.plug(old))
			next, led := w.awaitTimedElection(at, term)
			split += led - term - 1
			<-time.After(12*time.Second - time.Since(at))
			require.Equal(t, led, w.term())
			require.Same(t, next, w.leader())
		}
	})
	require.Less(t, split, uint64(deaths/5))
	t.Logf("%d deaths, %d votes split, no other term", deaths, split)
	counts.Add("leader back at once", deaths)
}
