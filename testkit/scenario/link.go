// This file tests a one-second partition between the Raft leader and a follower that owns a role. The
// role's epoch must then be replaced or released by exactly one Raft command.

package scenario

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/placement"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// CutOwnersLeaderLink cuts the network between the Raft leader and a follower that owns the role under test, for at least 1
// s. The owner's guard must be revoked. Exactly one Raft command must supersede the old epoch: the owner renews the role or
// gives it up, or the leader takes it away. The role must then become active under a higher epoch without an operator's help.
func CutOwnersLeaderLink(t testing.TB, w *World) {
	ctx := bounded(t)
	var leader *fleet.Node
	var owned fsm.Epoch
	b := w.injectFault(t,
		func() (owner *fleet.Node, _ fsm.Epoch) {
			owner, leader, owned = w.followingOwner(t)
			return owner, owned
		},
		func(owner *fleet.Node) {
			dropped := w.dropped(t)
			require.NoError(t, w.Cut(owner.Name, leader.Name))
			elapse(t, time.Second)
			step(t, owner, owned, trace.Inactive) // This wait takes longer if earlier faults have lengthened the timeouts.
			require.Greater(t, w.dropped(t), dropped, "nothing was cut")
			require.NoError(t, w.Mend(owner.Name, leader.Name))
		},
		func(*fleet.Node) {})
	owner, epoch := b.owner, b.epoch
	successor, after := w.owner(t, epoch)

	own := steps(t, owner, epoch, trace.Bump, trace.Release)
	s, err := successor.Status(ctx)
	require.NoError(t, err)
	// `later` is true if the leader has changed. A new leader grants all roles again, so the role's move
	// is then not due to one particular Raft command.
	vacated, later := 0, s.Leader.Epoch.Epoch > epoch
	for _, r := range s.RoleRows {
		if l := r.LastRelease; r.Role == role && l != nil {
			// The status shows only the last time that the role was given up. If that was in a later epoch, the
			// test cannot tell which Raft command ended the epoch under test.
			later = later || l.Epoch > epoch
			if l.Epoch == epoch && l.Code == placement.CodeOwnerSilent {
				vacated = 1
			}
		}
	}
	t.Logf("epoch %d of %s, revoked (%s) -> %d of %s; commands: owner %d, leader %d", epoch, owner.Name, b.ended.Detail, after, successor.Name, own, vacated)
	require.LessOrEqual(t, own+vacated, 1, "more than one command ended the spent epoch")
	require.True(t, later || own+vacated == 1, "no command ended the spent epoch")
	w.moreLeases(t, 10)
	w.healPostgres(t)
}
