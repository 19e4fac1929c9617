// This file tests how drills share a small host.

package data

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestDrillWithoutRoomIsSkippedWithTheReason(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		f.backUp()
		skipped := func(why string) {
			_, err := f.task(model.BackupDrillTask, false)
			require.ErrorAs(t, err, new(tasks.Skipped))
			require.ErrorContains(t, err, why)
			require.NoDirExists(t, f.dir.ScratchRoot())
		}
		f.free = drillSpare + 1 // The snapshot is larger than one byte.
		skipped("disk space")
		f.changeRoom(func() { f.free, f.memory.Available = 1<<40, 200<<20 })
		skipped("memory")

		f.changeRoom(func() { f.memory.Available = 1 << 30 })
		s := &f.facts.Base.Revision.Service
		s.Image, s.Backup.Check = "db", []string{"check"}
		f.onDump = func() error { f.changeRoom(func() { f.memory.Kills++ }); return context.Canceled }
		skipped("out of memory")
		s.Limits.Memory = "64MiB"
		_, err := f.task(model.BackupDrillTask, false)
		require.ErrorIs(t, err, context.Canceled, "a real restore has the same limit")
	})
}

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
