// This test covers a lease that an agent accepted before the cluster's generation changed.

package runner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// A lease that was accepted before a disaster recovery is not started afterwards, even if its Start was in flight. It
// starts once the new generation offers it again.
func TestAgentRefusesALeaseFromBeforeDisasterRecovery(t *testing.T) {
	t.Parallel()
	ex := newGate()
	l, _, _ := script(t, t.TempDir(), ex, runner.Welcome{})
	offer := func(lease string, generation int) wire.Verdict {
		say(t, l, runner.Message{Offer: order(lease, generation, 1)})
		return hear(t, l, answerTo(lease)).Verdict
	}
	require.Equal(t, runner.Accepted, offer("before", 1))
	require.Equal(t, runner.Accepted, offer("after", 2))
	say(t, l, runner.Message{Start: &runner.Start{Lease: "before", Granted: true}})
	say(t, l, runner.Message{Start: &runner.Start{Lease: "after", Granted: true}})
	require.Eventually(t, func() bool { return ex.starts("after") == 1 }, soon, time.Millisecond)
	require.Zero(t, ex.starts("before"))
	require.Equal(t, runner.Accepted, offer("before", 2), "it holds no slot, and was never started")
	say(t, l, runner.Message{Start: &runner.Start{Lease: "before", Granted: true}})
	require.Eventually(t, func() bool { return ex.starts("before") == 1 }, soon, time.Millisecond)
}
