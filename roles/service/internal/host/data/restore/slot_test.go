// This file tests how drills share a host.

package restore

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
)

func TestHostRunsOneDrillAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slot DrillSlot
		first, cancel := context.WithCancelCause(t.Context())
		leave, err := slot.enter(first, "db/production", cancel)
		require.NoError(t, err)
		second, restoring := make(chan error, 1), make(chan func(), 1)
		go func() {
			_, err := slot.enter(t.Context(), "redis/production", nil)
			second <- err
		}()
		go func() { restoring <- slot.Preempt(t.Context(), "a restore") }()
		synctest.Wait()
		require.ErrorAs(t, context.Cause(first), new(tasks.Skipped))
		require.Zero(t, len(second)+len(restoring), "both wait until the first drill has deleted its files")
		leave()
		require.ErrorAs(t, <-second, new(tasks.Skipped))
		(<-restoring)()
		_, err = slot.enter(t.Context(), "redis/production", nil)
		require.NoError(t, err)
	})
}
