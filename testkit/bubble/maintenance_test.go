// This file tests maintenance states and a leader whose certificate becomes invalid.

package bubble

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func TestEachMaintenanceStateSuspendsTheRightWork(t *testing.T) {
	operate(t, 1, 1, func(t *testing.T, f *Fleet) {
		n, ran := f.Nodes[0], &starts{count: map[string]int{}}
		f.StartAgent("agent-1", 4, ran.executor(0))
		set := func(state fsm.Maintenance) {
			require.NoError(t, n.command("maintenance", model.MaintenanceRequest{State: state, Reason: "test"}, nil))
		}
		for _, want := range []struct {
			state                  fsm.Maintenance
			writes, starts, active bool
		}{
			{fsm.Normal, true, true, true}, {fsm.NoReleasePromotion, true, true, true}, {fsm.NoScheduling, true, false, true},
			{fsm.ReadOnly, false, false, true}, {fsm.FullMaintenance, false, false, false},
		} {
			set(fsm.NoScheduling)
			var waiting runs.RunDocument
			n.Call(http.MethodPost, "/v1/runs", run("waiting", 1), &waiting)
			before := ran.total()
			set(want.state)
			f.pass(3 * time.Second)
			require.Equal(t, want.starts, ran.total() > before, "%s: jobs start", want.state)
			require.Equal(t, want.active, len(n.Roles()) > 0, "%s: roles run", want.state)
			var second runs.RunDocument
			if err := n.call(http.MethodPost, "/v1/runs", run("second", 1), &second); want.writes {
				require.NoError(t, err)
			} else {
				requireCode(t, err, access.ErrMaintenance.Code)
				second = waiting
			}
			set(fsm.Normal)
			f.awaitDone(n, waiting.ID, 1)
			f.awaitDone(n, second.ID, 1)
		}
		for _, bad := range []model.MaintenanceRequest{{State: fsm.ReadOnly}, {State: fsm.Normal, For: "1m"}, {State: fsm.ReadOnly, Reason: "x", For: "-1m"}} {
			requireCode(t, n.command("maintenance", bad, nil), access.ErrBadRequest.Code)
		}
		stale := fsm.Epoch(1)
		requireCode(t, n.command("maintenance", model.MaintenanceRequest{State: fsm.Normal, ExpectedEpoch: &stale}, nil), admin.ErrConflict.Code)
	})
}

func TestMaintenanceOutlivesRestartsAndExpires(t *testing.T) {
	sample.Long(t)
	operate(t, 3, 1, func(t *testing.T, f *Fleet) {
		state := func(n *Node) (m model.Maintenance) {
			n.Call(http.MethodGet, "/v1/cluster/maintenance", nil, &m)
			return m
		}
		follower, begun := f.except(f.Leader())[0], time.Now()
		require.NoError(t, follower.command("maintenance", model.MaintenanceRequest{State: fsm.ReadOnly, Reason: "database upgrade", For: "20s"}, nil))
		set := state(follower)
		require.Equal(t, []string{"ReadOnly", "database upgrade", "socket"}, []string{set.State.String(), set.Reason, set.By})

		require.NoError(t, follower.command("transfer-leader", model.MemberRequest{}, nil))
		for _, n := range f.Nodes {
			n.Kill()
		}
		for _, n := range f.Nodes {
			require.NoError(t, n.Start(daemon.Start{}))
		}
		for _, n := range f.Nodes {
			f.awaitMember(n)
			require.Equal(t, set, state(n))
		}
		f.Await("the maintenance expires", func() bool { return state(follower).State == fsm.Normal })
		require.InDelta(t, 21, time.Since(begun).Seconds(), 1)
	})
}

func TestLeaderWithARevokedCertificateIsDisconnected(t *testing.T) {
	sample.Long(t)
	operate(t, 3, 1, func(t *testing.T, f *Fleet) {
		old, epoch := f.ActiveAbove(fsm.SchedulerLeader, 0, f.Nodes...)
		others := f.except(old)
		revoke := func(n *Node) error {
			list := []fsm.Revocation{{ID: pki.SerialOf(n.id.Leaf()), Expires: fsm.UnixMilli(n.id.Leaf().NotAfter.UnixMilli())}}
			return others[0].command("revoke", model.RevokeRequest{Certificates: list}, nil)
		}
		require.NoError(t, revoke(old))
		f.pass(5 * time.Second)
		for _, role := range old.Roles() {
			require.NotEqual(t, cluster.GuardActive, role.State, role.Role)
		}
		require.True(t, old.Coordination().View().Stale(time.Now()), "it still talks to the others")
		f.ActiveAbove(fsm.SchedulerLeader, epoch, others...)
		requireCode(t, revoke(others[1]), "a member uses this certificate")
	})
}

// Only the leader knows that its certificate is revoked. Its connections therefore stay up and no
// election starts, so it must transfer leadership itself.
func TestLeaderWithAnInvalidCertificateTransfersLeadership(t *testing.T) {
	sample.Long(t)
	operate(t, 3, 1, func(t *testing.T, f *Fleet) {
		old, epoch := f.ActiveAbove(fsm.SchedulerLeader, 0, f.Nodes...)
		f.Await("another node leads", func() bool {
			old.id.SetRevoked([]fsm.Revocation{{ID: pki.SerialOf(old.id.Leaf())}})
			return f.Leader() != old
		})
		f.ActiveAbove(fsm.SchedulerLeader, epoch, f.except(old)...)
	})
}
