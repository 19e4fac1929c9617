// This file tests early election: a killed leader is replaced at once, and a partitioned one only after the timeout.

package bubble

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestDeadLeaderIsReplacedBeforeTheElectionTimeout(t *testing.T) {
	sample.Long(t)
	for name, c := range map[string]struct {
		do    func(*Fleet, *Node)
		early bool
	}{
		"killed":  {func(_ *Fleet, leader *Node) { leader.Kill() }, true},
		"stopped": {func(_ *Fleet, leader *Node) { leader.Leave() }, true}, // A leader that stops gracefully transfers its leadership.
		"cut off": {(*Fleet).Isolate, false},
	} {
		t.Run(name, func(t *testing.T) {
			db := pgtest.New(t)
			synctest.Test(t, func(t *testing.T) {
				f := New(t, db, 3, 4)
				old := f.leader()
				f.pass(3 * time.Second) // Let all followers follow this leader for a while.
				at := time.Now()
				c.do(f, old)
				f.Await("another leader", func() bool {
					for _, n := range f.except(old) {
						if _, leads := n.Coordination().Leadership(); leads {
							return true
						}
					}
					return false
				})
				// An election counts as early if it finishes within 4/5 of the heartbeat timeout. The margin is needed
				// because a Raft follower's timer starts at the last append, up to 1/5 of the timeout before the fault.
				require.Equal(t, c.early, time.Since(at) < raftnode.DefaultTimers().HeartbeatTimeout*4/5, "after %s", time.Since(at))
			})
		})
	}
}
