// This test covers the rate limit of a log stream, in virtual time.

package gateway

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// A correct agent is never delayed, but a flood of small chunks is throttled.
func TestFloodOfLogChunksIsThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := newPacer(), time.Now()
		for range 1000 { // Simulate an agent that sends a backlog of log data.
			require.NoError(t, p.wait(t.Context(), wire.MaxData))
		}
		require.NoError(t, p.wait(t.Context(), 1), "its last bytes")
		require.Zero(t, time.Since(began))
		for range 1000 { // a job that prints a little all the time
			require.NoError(t, backoff.Sleep(t.Context(), wire.LogFlushInterval))
			before := time.Now()
			require.NoError(t, p.wait(t.Context(), 1))
			require.Zero(t, time.Since(before))
		}
		require.NoError(t, backoff.Sleep(t.Context(), smallEvery))
		before := time.Now()
		for range 1000 {
			require.NoError(t, p.wait(t.Context(), 1))
		}
		require.Equal(t, (1000-smallBurst)*smallEvery, time.Since(before))

		ctx, cancel := context.WithTimeout(t.Context(), smallEvery/2)
		defer cancel()
		require.ErrorIs(t, p.wait(ctx, 1), context.DeadlineExceeded)
	})
}
