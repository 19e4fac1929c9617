// This file tests the workarounds for the Raft library, so that an update of the library that breaks one is noticed.
// The tests of a stuck leadership transfer are in handover_test.go, and those of the log store in installed_test.go.

package raftnode

import (
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/early"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/adaptive"
)

func TestPartitionedLeaderStepsDownLaterWithALongerLease(t *testing.T) {
	const lease = 2 * time.Second
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		lib := leader.node.lib
		require.NoError(t, lib.setTimers(adaptive.Timers{Heartbeat: fast.HeartbeatTimeout, Election: fast.ElectionTimeout, Lease: lease}))
		leader.connect(false)
		partitioned := time.Now()
		f.eventually(func() bool { return !lib.inLeaderState() })
		require.InDelta(t, lease, time.Since(partitioned), float64(fast.HeartbeatTimeout))
	})
}

func TestMembershipChangeRejectsAStaleConfiguration(t *testing.T) {
	bubble(t, 2, func(t *testing.T, f *fleet) {
		lib, newcomer := f.leader().node.lib, cluster.NewNodeID()
		current := lib.machine.configuredAt()
		require.ErrorIs(t, lib.changeSuffrage(t.Context(), addNonvoter, newcomer, current-1), ErrConfigurationMoved)
		require.False(t, lib.suffrage().Contains(newcomer))
		require.NoError(t, lib.changeSuffrage(t.Context(), addNonvoter, newcomer, current))
	})
}

func TestLastPositionComesFromTheLogOrAnInstalledSnapshot(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		follower := f.others(leader)[0]
		follower.connect(false)
		leader.leaveBehind(16)
		want := early.Position{Term: leader.node.View().RaftTerm, Index: leader.node.LastIndex()}
		require.Equal(t, want, leader.node.lib.lastPosition())

		follower.connect(true)
		f.eventually(func() bool { return follower.node.View().Index == want.Index })
		require.Equal(t, want.Index, snapshots(t, follower)[0].Index, "the follower did not need a snapshot")
		require.Equal(t, want, follower.node.lib.lastPosition())
	})
}

// Every kind of future in the Raft library must have the field ShutdownCh, which wait sets by
// reflection. If a library update renamed it, calls could block forever after shutdown.
func TestEveryRaftFutureIsUnblockedByShutdown(t *testing.T) {
	bubble(t, 2, func(t *testing.T, f *fleet) {
		n := f.others(f.leader())[0].node // A follower refuses most of these requests, so they return immediately.
		for name, asked := range map[string]raft.Future{
			"apply":         n.lib.raft.Apply(nil, time.Second),
			"barrier":       n.lib.raft.Barrier(time.Second),
			"configuration": n.lib.raft.AddNonvoter("x", "x", 0, time.Second),
			"hand over":     n.lib.raft.LeadershipTransfer(),
			"prove it":      n.lib.raft.VerifyLeader(),
			"snapshot":      n.lib.raft.Snapshot(),
		} {
			_ = n.lib.wait(asked)
			end := reflect.Indirect(reflect.ValueOf(asked)).FieldByName("ShutdownCh")
			require.True(t, end.IsValid(), name)
			require.Equal(t, reflect.ValueOf(n.lib.stopped).Pointer(), end.Pointer(), name)
		}
	})
}
