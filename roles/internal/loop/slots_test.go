// This file tests the limit on a pool's concurrent workers.

package loop

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPoolLimitsItsWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPool[int](t.Context(), NewWake())
		defer p.Close()
		const keys = 2 * maxWorkers
		var started atomic.Int64
		finish := make(chan struct{})
		for key := range keys {
			require.True(t, p.Start(t.Context(), key, func(_, _ context.Context) error {
				started.Add(1)
				<-finish
				return nil
			}))
		}
		after := func(d time.Duration) int {
			<-time.After(d)
			synctest.Wait()
			return int(started.Load())
		}
		require.Equal(t, maxActive, after(slowAfter/2))
		require.Equal(t, 2*maxActive, after(slowAfter), "slow workers make room")
		require.Equal(t, maxWorkers, after(time.Hour))
		close(finish)
		require.Equal(t, keys, after(0))
	})
}
