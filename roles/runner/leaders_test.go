// This test checks for how long a daemon reports a leader as lost.

package runner

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestDaemonReportsALostLeaderOnlyBriefly(t *testing.T) {
	var l leaders
	var none fsm.NodeID
	a, b, now := cluster.NewNodeID(), cluster.NewNodeID(), time.Now()
	for i, step := range []struct {
		after        time.Duration
		leader, lost fsm.NodeID
	}{
		{0, a, none}, {time.Hour, none, a}, {lostFor, none, none}, // This daemon is partitioned from a healthy leader.
		{time.Hour, a, none}, {time.Hour, none, a}, {time.Second, b, a}, {lostFor, b, none},
	} {
		now = now.Add(step.after)
		require.Equal(t, step.lost, l.observe(step.leader, now), "step %d", i)
	}
}
