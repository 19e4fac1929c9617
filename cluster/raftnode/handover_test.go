// This file tests failed leadership transfers. An interrupted transfer can make the library refuse every proposal, in
// which case the node must exit so that another one leads.

package raftnode

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// wedge leaves the leader stuck in a leadership transfer, to reproduce hashicorp/raft#696. The leader sends a TimeoutNow
// request that gets no answer. It then loses leadership and is re-elected while the transfer is still pending.
func wedge(t *testing.T, f *fleet, leader *member) {
	t.Helper()
	leader.raft.blockTransfer = make(chan struct{})
	t.Cleanup(func() { close(leader.raft.blockTransfer) })
	leader.node.lib.raft.LeadershipTransfer()
	f.eventually(func() bool {
		return leader.node.lib.raft.Apply(nil, time.Second).Error() == raft.ErrLeadershipTransferInProgress //nolint:errorlint // the library's own value
	})
	leader.connect(false)
	f.eventually(func() bool { return leader.node.lib.raft.State() != raft.Leader })
	leader.connect(true)
	for won := false; !won; {
		next := f.raftLeader()
		if won = next == leader; won {
			break
		}
		if next != nil {
			_ = next.node.lib.raft.LeadershipTransferToServer(serverID(leader.id), serverAddress(leader.id)).Error()
		}
		<-time.After(fast.HeartbeatTimeout)
	}
}

// raftLeader returns the node that the library considers the leader, or nil if there is none.
func (f *fleet) raftLeader() *member {
	for _, m := range f.nodes {
		if m.node != nil && m.node.lib.raft.State() == raft.Leader {
			return m
		}
	}
	return nil
}

func TestLeaderExitsWhenALeadershipTransferHangs(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		wedge(t, f, leader)
		begin := time.Now()
		require.ErrorIs(t, leader.node.lib.raft.Apply(nil, time.Second).Error(), raft.ErrLeadershipTransferInProgress, "it is not wedged")
		_, leads := leader.node.Leadership()
		require.False(t, leads, "a leader that cannot pass its barrier must not count")

		require.Contains(t, <-leader.exits, ErrHandoverStuck.Code)
		require.Less(t, time.Since(begin), 10*time.Second)
		next := f.leader(f.others(leader)...)
		f.propose(next.node, fsm.SetMaintenance{State: fsm.ReadOnly})
	})
}

// warnings is a log handler that counts the failed leadership transfers.
type warnings struct {
	slog.Handler
	handovers *atomic.Int64
}

func (w warnings) Handle(ctx context.Context, r slog.Record) error {
	if strings.HasPrefix(r.Message, "leadership could not be handed over") {
		w.handovers.Add(1)
	}
	return w.Handler.Handle(ctx, r)
}

func (w warnings) WithAttrs(a []slog.Attr) slog.Handler {
	return warnings{w.Handler.WithAttrs(a), w.handovers}
}

// A leader that has had a fatal error does not try to transfer leadership if it has no possible successor. If its successors refuse, it retries at growing
// intervals.
func TestFailedLeadershipTransferIsRetriedWithBackoff(t *testing.T) {
	const during = 10 * time.Second
	for name, c := range map[string]struct {
		voters       int
		atLeast, max int64
	}{
		"no heir":        {1, 0, 0},
		"unwilling heir": {3, 4, 12},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, 0, func(t *testing.T, f *fleet) {
				w := warnings{f.logs, new(atomic.Int64)}
				leader := f.add()
				leader.start(bootstrap, func(c *Config) { c.Logger = slog.New(w) })
				f.leader()
				f.grow(c.voters)
				leader.raft.unfit = errLineCut
				if c.voters == 1 {
					require.NoError(t, leader.node.lib.raft.Apply([]byte("from a newer build"), time.Second).Error())
				} else { // Inject the fatal error directly, because an undecodable log entry would make the other nodes fail too.
					leader.node.life.fail(cluster.ErrNewerBuild)
				}
				f.eventually(func() bool { return leader.node.Failure() != nil })
				<-time.After(during)
				require.Equal(t, raft.Leader, leader.node.lib.raft.State())
				require.GreaterOrEqual(t, w.handovers.Load(), c.atLeast)
				require.LessOrEqual(t, w.handovers.Load(), c.max)
			})
		})
	}
}

// A transfer that fails promptly must not trigger the watchdog, and the leader must accept proposals again afterwards.
func TestLeaderKeepsWorkingAfterAFailedTransfer(t *testing.T) {
	bubble(t, 3, func(t *testing.T, f *fleet) {
		leader := f.leader()
		leader.raft.blockTransfer = make(chan struct{})
		handed := make(chan error, 1)
		go func() { handed <- leader.node.StepDown(t.Context(), "the test") }()
		f.eventually(func() bool {
			return leader.node.lib.refusals.since.Load() != nil || leader.node.lib.raft.Barrier(0).Error() != nil
		})
		require.ErrorIs(t, leader.node.lib.barrier(), raft.ErrLeadershipTransferInProgress)
		require.ErrorIs(t, <-handed, cluster.ErrNoQuorum)
		close(leader.raft.blockTransfer) // Unblock the transfer, because a real transport always answers eventually.
		f.eventually(func() bool { return leader.node.lib.barrier() == nil || leader.node.lib.raft.State() != raft.Leader })
		<-time.After(2 * leader.node.leadership.transferLimit())
		require.Empty(t, leader.exits)
		f.propose(f.leader().node, fsm.SetMaintenance{State: fsm.ReadOnly})
	})
}
