// This file tests how views and guards behave as time passes since a quorum last confirmed the view.

package cluster

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFreshnessMessageShowsNoAgeIfTheViewWasNeverConfirmed(t *testing.T) {
	now := time.Now()
	require.Equal(t, "no quorum has confirmed the view", View{}.Freshness(now))
	require.Equal(t, "the view was last confirmed 1.5s ago", View{Confirmed: now.Add(-1500 * time.Millisecond)}.Freshness(now))
}

func TestAwaitConfirmationBlocksUntilAQuorumConfirmsTheViewAgain(t *testing.T) {
	cell := activeCell()
	guard := RoleGuard{cell}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.NoError(t, guard.AwaitConfirmation(ended))

	cell.confirmed = func() time.Time { return time.Now().Add(-time.Second) }
	cell.bound = Condition{Grace: time.Hour}.ConfirmationBound
	require.NoError(t, guard.Check())
	require.ErrorIs(t, guard.AwaitConfirmation(ended), context.Canceled)
}
