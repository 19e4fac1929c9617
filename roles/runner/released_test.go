// This test covers the interval after an agent has given up a lease, but before the scheduler has marked the lease as expired.

package runner_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// A lease that an agent has given up stays active until the scheduler expires it. The agent does not list that
// lease when it reconnects. The daemon must still not offer it again, because its attempt has already run.
func TestReleasedLeaseIsNotOfferedAgain(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	p.daemon("d1")
	first := p.speak("a", "d1")
	lost, given := p.lease("a", nil), p.lease("a", nil)
	require.True(t, first.accept(lost)) // The agent never receives the Start message for this lease.
	require.True(t, first.accept(given))
	first.say(runner.Message{Release: &wire.Release{Lease: given, Reason: "its time is over", Started: true}})
	require.True(t, completed(first, given))
	require.False(t, first.answer(given), "a stale offer is not granted")
	require.NoError(t, first.Close())

	second := p.speak("a", "d1")
	offered := await(second, func(m runner.Message) *runner.Offer { return m.Offer })
	require.Equal(t, lost, offered.Lease)
	require.Equal(t, "delivered", one[string](p, `SELECT d.state FROM forge.dispatch d WHERE d.lease_id = '`+given+`'`))
	require.Equal(t, "active", one[string](p, `SELECT state FROM forge.leases WHERE id = '`+given+`'`))
}
