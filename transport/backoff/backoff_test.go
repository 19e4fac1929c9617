// This file tests that backoff pauses double, stop at their limit, and are cancelled with their context.

package backoff

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDelayDoublesUpToItsLimit(t *testing.T) {
	for failures, want := range map[int]time.Duration{-1: 3, 0: 3, 1: 6, 2: 12, 3: 20, math.MaxInt: 20} {
		require.Equal(t, want, Delay(failures, 3, 20), "%d failures", failures)
	}
	require.Equal(t, time.Duration(math.MaxInt64), Delay(100, time.Second, math.MaxInt64))
}

func TestBackoffDelayGrowsUntilReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		p, began := Pause{First: time.Second, Limit: time.Minute}, time.Now()
		require.NoError(t, p.Sleep(ctx))
		require.NoError(t, p.Sleep(ctx))
		require.Equal(t, 3*time.Second, time.Since(began))
		require.ErrorIs(t, p.Sleep(ctx), context.DeadlineExceeded)
		require.Equal(t, 5*time.Second, time.Since(began))
		p.Reset()
		require.Equal(t, time.Second, p.Next())
	})
}
