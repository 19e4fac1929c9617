//go:build e2e

// This file tests that a mixed-version fleet keeps working despite process pauses and slow disks. The
// fleet runs both the current code and the last published Forgeyard version.

package faults

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/internal/slowdisk"
)

func TestMixedVersionFleetSurvivesPausesAndSlowDisks(t *testing.T) {
	t.Parallel()
	o := startReleased(t, released.Binary(t), fleet.Options{Agents: 1, Env: []string{fleet.CheapJobs}})
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	nodes := o.leaderLast()
	o.replace(nodes[0], o.current)

	// loseLeader makes a daemon the leader, injects a fault into it, and asserts that the other two daemons then run a job.
	loseLeader := func(n *fleet.Node, fault func() error) {
		require.NoError(t, o.WaitHealthy(ctx))
		o.await(n.Name+" leads", func() bool {
			// The error is ignored, because the command is refused if the daemon is already the leader.
			_, _ = o.try("cluster", "transfer-leader", n.Name, "--yes")
			return o.leader() == n
		})
		o.await("all daemons have applied the new leader's grants", func() bool {
			s, err := n.Status(ctx)
			lags := slices.ContainsFunc(s.Members, func(m health.MemberRow) bool { return m.LagEntries != 0 })
			moving := slices.ContainsFunc(s.RoleRows, func(r health.RoleRow) bool { return r.Epoch < s.Leader.Epoch.Epoch })
			return err == nil && s.Leader.Epoch.Term == s.Term && !lags && !moving
		})
		_, epoch, err := o.RoleOwner(ctx, fsm.SchedulerLeader, 0)
		require.NoError(t, err)
		require.NoError(t, fault())
		successor, _, err := o.RoleOwner(ctx, fsm.SchedulerLeader, epoch)
		require.NoError(t, err)
		o.insist("run", "submit", "--wait", "--endpoint", successor.Endpoint(), "--", "echo", fmt.Sprint(epoch))
	}
	for _, n := range nodes[:2] { // One of these daemons runs the old Forgeyard version, and the other runs the current one.
		loseLeader(n, func() error { return n.Pause(ctx) })
		require.NoError(t, n.Resume(ctx))
	}
	// After this fault, the quorum consists of one daemon of the old Forgeyard version and one of the current version.
	loseLeader(nodes[2], func() error {
		slowdisk.Delay(t, 150*time.Millisecond, nodes[0].PID(), nodes[1].PID())
		return nodes[2].Kill()
	})
	require.NoError(t, o.WaitTerminal(ctx))
	verdict, err := o.Check(ctx)
	require.NoError(t, err)
	require.Empty(t, verdict.Problems())
}
