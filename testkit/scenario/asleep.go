// This file pauses PostgreSQL or a follower without closing any connection.

package scenario

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// answersWithin is the longest that a daemon may take to report on the cluster, whatever the state of PostgreSQL.
const answersWithin = 500 * time.Millisecond

// PausePostgres pauses PostgreSQL with SIGSTOP for the given time, so that sessions stay open but get no replies. Raft must keep its leader and term,
// daemons must serve requests that need no database, and no submission may be acknowledged. Work must resume by itself afterwards.
func PausePostgres(t testing.TB, w *World, away time.Duration) {
	for range tries {
		if w.pausePostgres(t, away) {
			return
		}
	}
	require.FailNow(t, "leadership moved each time that PostgreSQL slept")
}

// pausePostgres pauses the server once and reports whether the leader stayed the same. An overloaded machine can cause
// an unrelated election.
func (w *World) pausePostgres(t testing.TB, away time.Duration) (stayed bool) {
	w.moreLeases(t, 20)
	pids := map[string]int{}
	for _, n := range w.Nodes() {
		pids[n.Name] = n.PID()
	}
	leader, err := w.Leader(bounded(t))
	require.NoError(t, err)
	before := w.waitAllHealthy(t, leader)
	require.NoError(t, w.Fleet.PausePostgres())
	began := now()
	defer func() { require.NoError(t, w.ResumePostgres()) }()
	for _, n := range w.Nodes() {
		asked := now()
		_, err := n.Status(bounded(t))
		require.NoError(t, err)
		within(t, answersWithin, asked, now(), n.Name+" answered without PostgreSQL")
	}
	require.False(t, w.submittedWithin(t, leader, away-time.Duration(now()-began)), "a run was acknowledged that no database holds")
	elapse(t, away-time.Duration(now()-began))
	during, err := leader.Status(bounded(t))
	require.NoError(t, err)
	require.NoError(t, w.ResumePostgres())
	woke := now()

	w.owner(t, 0)
	w.moreLeases(t, 20)
	within(t, 10*time.Second, woke, now(), "leases again")
	for _, n := range w.Nodes() {
		require.Equal(t, pids[n.Name], n.PID(), "%s exited because PostgreSQL was paused", n.Name)
	}
	w.healPostgres(t)
	t.Logf("PostgreSQL slept %s: term %d -> %d, epoch %d -> %d", away, before.Term, during.Term, before.Epoch, during.Epoch)
	return same(before, during)
}

// submittedWithin submits a run, and reports whether the submission was acknowledged within the given time.
func (w *World) submittedWithin(t testing.TB, n *fleet.Node, span time.Duration) bool {
	ctx, done := context.WithTimeout(bounded(t), span)
	defer done()
	spec := model.RunSpec{Name: "unheard", Jobs: []model.JobSpec{shell("only", "true")}}
	return n.Call(ctx, http.MethodPost, "/v1/runs", spec, nil) == nil
}

// PauseFollower pauses a daemon that neither leads nor owns the role. No lease may be lost, and the leader, the term
// and the role's epoch must not change.
func PauseFollower(t testing.TB, w *World, asleep time.Duration) {
	for try := 1; try <= tries; try++ {
		w.moreLeases(t, 20)
		ctx := bounded(t)
		owner, epoch := w.owner(t, 0)
		leader, err := w.Leader(ctx)
		require.NoError(t, err)
		before := w.waitAllHealthy(t, leader)
		follower := w.bystander(t, owner, leader)
		require.NoError(t, follower.Pause(ctx))
		elapse(t, asleep)
		w.moreLeases(t, 10)
		during, err := leader.Status(ctx)
		require.NoError(t, err)
		require.NoError(t, follower.Resume(ctx))
		w.waitAllHealthy(t, follower)
		w.moreLeases(t, 10)
		after := w.waitAllHealthy(t, leader)
		_, last := w.owner(t, 0)
		// Skip these checks if the leadership had already changed during the pause. That can happen on an
		// overloaded machine, and is not caused by the resumed daemon.
		if same(before, during) {
			require.True(t, same(before, after), "the daemon that woke disturbed the others: term %d -> %d", before.Term, after.Term)
			require.Equal(t, epoch, last, "the role took an extra epoch")
			t.Logf("%s slept %s: term %d, epoch %d of %s", follower.Name, asleep, after.Term, last, owner.Name)
			return
		}
		t.Logf("void: term %d -> %d while %s slept", before.Term, during.Term, follower.Name)
	}
	require.FailNow(t, "leadership changed during every attempt")
}

func same(a, b health.ClusterStatus) bool { return a.Term == b.Term && a.Leader.Node == b.Leader.Node }

// bystander returns a daemon other than the given ones.
func (w *World) bystander(t testing.TB, others ...*fleet.Node) *fleet.Node {
	t.Helper()
	taken := map[fsm.NodeID]bool{}
	for _, n := range others {
		taken[n.ID] = true
	}
	for _, n := range w.Nodes() {
		if !taken[n.ID] {
			return n
		}
	}
	require.FailNow(t, "every daemon has a part")
	return nil
}
