// This file tests the concurrency limit and the handling of failures, in virtual time.

package parallel

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestParallelEachRespectsItsConcurrencyLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		require.NoError(t, Each(t.Context(), 10, 95, func(context.Context, int) error { <-time.After(time.Second); return nil }))
		require.Equal(t, 10*time.Second, time.Since(began))
	})
}

func TestFirstFailureCancelsTheRemainingCalls(t *testing.T) {
	failure := errors.New("refused")
	var started atomic.Int32
	err := Each(t.Context(), 4, 100, func(ctx context.Context, i int) error {
		if started.Add(1); i == 3 {
			return failure
		}
		<-ctx.Done()
		return ctx.Err()
	})
	require.Equal(t, failure, err)
	require.EqualValues(t, 4, started.Load())
}

func TestPanicReachesTheCaller(t *testing.T) {
	require.Panics(t, func() { _ = Each(t.Context(), 4, 100, func(context.Context, int) error { panic("bug") }) })
}
