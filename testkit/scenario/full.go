// This file fills a daemon's disk. The daemon must step down, log the reason, and recover when space is free again.

package scenario

import (
	"bytes"
	"context"
	"net/http"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// DataSpace is the value of fleet.Options.DataSpace that FillDisk needs.
const DataSpace = 48 << 20

// exitStorage is the exit status of a daemon that can no longer write its log.
const exitStorage = 74

// FillDisk fills the leader's disk under load, and commits entries until the leader cannot write its Raft log.
// Another daemon must then take over the leadership and the role, under a higher epoch. The old leader must log
// the reason, and either keep running passively or exit with the status for storage failures. After space is freed
// (and a restart, if it exited), it must be a healthy voter with all entries. The fleet needs Options.DataSpace.
func FillDisk(t testing.TB, w *World) {
	w.moreLeases(t, 20)
	ctx := bounded(t)
	victim, before := w.leadingOwner(t)()
	told := logged(t, victim, cluster.ErrStoreFailed.Code)
	filled, err := victim.FillDisk()
	require.NoError(t, err)
	_, stop := w.entries(t)
	defer stop()

	successor, after := w.ownerOtherThan(t, victim, before)
	require.Greater(t, after, before)
	eventually(t, victim.Name+" says that its disk fails", func() bool { return logged(t, victim, cluster.ErrStoreFailed.Code) > told })
	stop() // Keep the load running until the daemon has reported the failure. The disk probe may move the role earlier, while the Raft log still has room.
	w.moreLeases(t, 10)
	state := victim.State()
	if state == "dead" {
		code, err := victim.WaitExit(ctx)
		require.NoError(t, err)
		require.Equal(t, exitStorage, code, "see %s", victim.LogFile())
	}

	require.NoError(t, victim.FreeDisk())
	if victim.State() == "running" { // Accept either outcome: the daemon recovers, or its watchdog makes it exit.
		waitHealthyOrDead(t, w, successor, victim)
	}
	if victim.State() == "dead" {
		code, err := victim.WaitExit(ctx)
		require.NoError(t, err)
		require.Equal(t, exitStorage, code, "see %s", victim.LogFile())
		require.NoError(t, victim.Resume(ctx))
	}
	w.waitAllHealthy(t, victim)
	w.moreLeases(t, 10)
	index := w.waitAllHealthy(t, successor).AppliedIndex
	eventually(t, victim.Name+" has all entries", func() bool {
		s, err := victim.Status(bounded(t))
		return err == nil && s.AppliedIndex >= index
	})
	t.Logf("%s: %d bytes filled, then %s; epoch %d -> %d of %s", victim.Name, filled, state, before, after, successor.Name)
}

// acknowledged summarizes the writes that the daemons reported as committed. More writes may have been committed without a successful response.
type acknowledged struct {
	count int // successful responses
	index uint64
	epoch fsm.Epoch
}

// entries generates Raft log entries until stop is called. It repeatedly requests garbage collection, which takes and releases
// a cluster-wide lock under a new epoch. The returned function seen reports what the daemons have acknowledged so far.
func (w *World) entries(t testing.TB) (seen func() acknowledged, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	var mu sync.Mutex
	var all acknowledged
	go func() {
		defer close(done)
		for i := 0; ctx.Err() == nil; i++ {
			nodes := w.Nodes()
			// Ignore a failed request, which is expected while there is no leader.
			if n := nodes[i%len(nodes)]; n.State() == "running" && n.Call(ctx, http.MethodPost, "/v1/gc", nil, nil) == nil {
				if s, err := n.Status(ctx); err == nil {
					mu.Lock()
					all = acknowledged{all.count + 1, max(all.index, s.AppliedIndex), max(all.epoch, s.Epoch)}
					mu.Unlock()
				}
			}
			select {
			case <-ctx.Done():
			case <-time.After(20 * time.Millisecond):
			}
		}
	}()
	seen = func() acknowledged {
		mu.Lock()
		defer mu.Unlock()
		return all
	}
	return seen, func() {
		cancel()
		<-done
	}
}

// ownerOtherThan waits until a daemon other than n owns the role.
func (w *World) ownerOtherThan(t testing.TB, n *fleet.Node, above fsm.Epoch) (*fleet.Node, fsm.Epoch) {
	t.Helper()
	for {
		owner, epoch := w.owner(t, above)
		if owner.Name != n.Name {
			return owner, epoch
		}
		above = epoch
	}
}

// waitHealthyOrDead waits until daemon n has exited, or until another daemon, `witness`, reports that all voters are healthy.
func waitHealthyOrDead(t testing.TB, w *World, witness, n *fleet.Node) {
	t.Helper()
	eventually(t, n.Name+" recovers or ends", func() bool {
		if n.State() == "dead" {
			return true
		}
		s, err := witness.Status(bounded(t))
		return err == nil && s.Quorum.VotersHealthy == s.Quorum.VotersTotal
	})
}

// logged counts the occurrences of word in a daemon's log.
func logged(t testing.TB, n *fleet.Node, word string) int {
	t.Helper()
	log, err := os.ReadFile(n.LogFile())
	require.NoError(t, err)
	return bytes.Count(log, []byte(word))
}
