// This file tests which events are counted as effects of the injected faults.

package seeds

import (
	"io"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/linear"
)

func TestSimulatorCountsFaultEffectsInDaemonLogs(t *testing.T) {
	tally := NewTally()
	log := slog.New(teeHandler{slog.NewTextHandler(io.Discard, nil), &listener{tally: tally}}).With("on", "node-a").WithGroup("engine")
	led := func() int { return tally.Counts()[LedEarly] }
	log.Info(saysLeads, "term", uint64(4))
	log.Info(saysCampaign, "leader", "node-b", "term", uint64(4))
	require.Zero(t, led())
	log.Info(saysLeads, "term", uint64(7))
	require.Zero(t, led(), "another one won meanwhile")
	log.Info(saysLeads, "term", uint64(5), "index", uint64(9))
	require.Equal(t, 1, led())
	log.Info(saysCompacted, "index", uint64(9))
	log.Info(saysInstalled)
	log.Info(saysInstalled)
	require.Contains(t, tally.effects(), "leader elected early: 1, snapshot taken: 1, ")
	require.Contains(t, tally.effects(), "snapshot installed: 2, hand-over failed: 0")
}

// The history records a node's restart as a Vacate operation with the outcome Unknown. That is not a
// real proposal, so it must not be counted as an unanswered one.
func TestRestartIsNotCountedAsAnUnansweredProposal(t *testing.T) {
	vacated := linear.Grant{Kind: linear.Vacate, Role: fsm.SchedulerLeader, Outcome: linear.Unknown}
	lost := linear.Grant{Kind: linear.Renew, Role: fsm.SchedulerLeader, Outcome: linear.Unknown}
	done := linear.Grant{Kind: linear.Assign, Role: fsm.SchedulerLeader, Outcome: linear.Done}
	require.Zero(t, unanswered([]linear.Grant{vacated, done, vacated}))
	require.Equal(t, 1, unanswered([]linear.Grant{vacated, lost, done}))
}

// The fault statistics include a leadership transfer only if it actually began. They count it as hit
// by a partition only if it was in progress when the partition started.
func TestLeadershipTransferIsCountedOnlyIfItBegan(t *testing.T) {
	failed := cluster.ErrNoQuorum.Wrap(nil, "leadership was not handed over")
	for _, none := range []error{cluster.ErrNotLeader, cluster.ErrEngineClosed, raftnode.ErrStoreStalled.Wrap(nil, "leadership cannot be handed over")} {
		require.Empty(t, handedOver(none, false), none)
		require.Empty(t, handedOver(none, true), none)
	}
	require.Equal(t, []Kind{Transfer}, handedOver(nil, false))
	require.Equal(t, []Kind{Interrupted}, handedOver(failed, false))
	require.Equal(t, []Kind{CutTransfer}, handedOver(nil, true))
	require.Equal(t, []Kind{CutTransfer, Interrupted}, handedOver(failed, true))
}
