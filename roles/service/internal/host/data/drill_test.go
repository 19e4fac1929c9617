// This file tests how drills share a small host.

package data

import (
	"context"
	"testing"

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
		f.free = 512<<20 + 1 // A drill leaves so much. The snapshot is larger than one byte.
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
