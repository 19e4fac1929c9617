// This file tests that services run on every node, are restarted after a crash, and never run twice at once.

package actors

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRestartedServiceNeverRunsTwiceAtOnce(t *testing.T) {
	var starts, running, overlaps atomic.Int32
	fail := func(c *Config) {
		c.Services = []Service{{Name: "probe", Run: func(ctx context.Context) error {
			if running.Add(1) > 1 {
				overlaps.Add(1)
			}
			defer running.Add(-1)
			if starts.Add(1) == 1 {
				panic("first start")
			}
			<-ctx.Done()
			return nil
		}}}
	}
	bubble(t, fail, func(t *testing.T, h *host) {
		synctest.Wait()
		require.EqualValues(t, 2, starts.Load(), "restarted after its panic")
		require.NoError(t, h.sys.Crash("services/probe"))
		synctest.Wait()
		require.EqualValues(t, 3, starts.Load(), "restarted after its actor crashed")

		for range 2 { // Crash the service twice more, which exceeds the budget of three restarts.
			require.NoError(t, h.sys.Crash("services/probe"))
			synctest.Wait()
		}
		require.Zero(t, running.Load(), "it pauses")
		<-time.After(12 * time.Second)
		require.EqualValues(t, 1, running.Load(), "and runs again after one window")
	})
	require.Zero(t, overlaps.Load())
	require.Zero(t, running.Load(), "Stop waits for it")
}
