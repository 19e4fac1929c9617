// This file tests when a backup succeeds, and for how long it stops the service.

package data

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestBackupFailsIfItsDumpCommandWritesNothingNew(t *testing.T) {
	withHome(t, model.BackupSteps{Dump: []string{"dump"}, Load: []string{"load"}, Volumes: []string{"dumps"}}, func(t *testing.T, f *fixture) {
		f.onDump = func() error { f.write("dumps/all", "rows"); return nil }
		require.True(t, f.backUp().Taken.Dump)
		for _, dump := range []func() error{
			func() error { return nil },
			func() error { f.write("rows/elsewhere", "rows"); return nil },
			func() error { f.write("dumps/all", ""); return nil },
			func() error { f.write("dumps/all", "half"); return process.ExitError{Code: 1} },
		} {
			f.onDump = dump
			_, err := f.task(model.BackupTask, false)
			require.ErrorContains(t, err, "so nothing was uploaded")
		}
		require.Len(t, f.copies, 1)
	})
}

func TestBackupOfAStoppedEnvironmentCopiesAllVolumes(t *testing.T) {
	withHome(t, model.BackupSteps{Volumes: []string{"dumps"}}, func(t *testing.T, f *fixture) {
		var paths []string
		f.onBackup = func(c restic.Contents) error { paths = c.Paths; return nil }
		_, err := f.task(model.BackupTask, true)
		require.NoError(t, err)
		require.Equal(t, []string{"volumes/dumps", "volumes/rows", "data"}, paths)
	})
}

func TestBackupRereadsAllFilesOnceADay(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		for range 4 {
			require.Len(t, f.backUp().Snapshots, 1)
			time.Sleep(12 * time.Hour)
		}
		require.Equal(t, []string{"reread", "", "reread", ""}, f.copies)
	})
}

func TestTruncatedSnapshotListReportsHowManyItOmits(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		f.settings.Keep = model.Keep{}
		f.backUp()
		for n := range wire.MaxSnapshots {
			file := fmt.Sprintf("%s/db/production/%d.json", strings.TrimPrefix(f.settings.Repository, "rest:"), n)
			require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, `{"ID": "%08d"}`, n), 0o600))
		}
		require.Equal(t, 2, f.backUp().Older)
	})
}

func TestBackupFailsAndPrunesNothingIfTheRepositoryIsDamaged(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		require.NoError(t, os.RemoveAll(filepath.Join(strings.TrimPrefix(f.settings.Repository, "rest:"), "db/production", f.backUp().Taken.ID)))
		checked, err := f.task(model.BackupCheckTask, false)
		require.ErrorIs(t, err, restic.ErrDamaged)
		f.settings.Damage = checked.Damage
		result, err := f.task(model.BackupTask, false)
		require.ErrorContains(t, err, "may not be restorable")
		require.Len(t, result.Snapshots, 2)
	})
}

func TestBackupStopsTheServiceOnlyForItsSecondPass(t *testing.T) {
	withHome(t, model.BackupSteps{Stop: true}, func(t *testing.T, f *fixture) {
		f.onBackup = func(restic.Contents) error { return map[int]error{2: restic.ErrLocked}[len(f.copies)] }
		f.backUp()
		require.Equal(t, []string{"partial reread", "stopped urgent", "partial reread", "stopped urgent"}, f.copies, "the service runs while a lock is held")
		require.Equal(t, home.Service, f.Guard.Permit().Runs)

		f.killed = "the process was killed"
		result, err := f.task(model.BackupTask, false)
		require.ErrorContains(t, err, f.killed)
		require.Len(t, result.Snapshots, 2)
	})
}

func TestBackupWaitsForAMigrationAndRecordsTheNewVersion(t *testing.T) {
	withHome(t, model.BackupSteps{Stop: true}, func(t *testing.T, f *fixture) {
		next := *f.facts.Base
		f.facts.Writing, next.Revision.ID, next.Revision.Version = true, "2", "2"
		time.AfterFunc(time.Hour, func() { f.loop.Post(func() { f.facts.Writing, f.facts.Base = false, &next }) })
		require.Equal(t, "2", f.backUp().Taken.Version)
	})
}

func TestBackupThatStopsTheServiceWarnsIfSlowAndIsCancelledByARollout(t *testing.T) {
	withHome(t, model.BackupSteps{Stop: true}, func(t *testing.T, f *fixture) {
		var problem string
		f.onBackup = func(c restic.Contents) error {
			if c.Urgent {
				time.Sleep(5 * time.Minute)
				f.loop.Post(func() { problem, f.facts.Changing = f.pass().Problem, true })
			}
			return nil
		}
		_, err := f.task(model.BackupTask, false)
		require.ErrorContains(t, err, "a rollout needed the service")
		require.Contains(t, problem, "stopped for a backup for more than 5m")
		require.Equal(t, home.Service, f.Guard.Permit().Runs)
	})
}

func TestEmptiedQueueIsBackedUpAndRestored(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		f.write("rows/table", strings.Repeat("job\n", 200))
		f.settings.Sound = f.backUp().Taken
		f.write("rows/table", "")
		require.Empty(t, f.backUp().Shrunk)
		f.settings.Shrunk = "recorded by 0.10.0"
		_, err := f.Restores.Check(t.Context(), wire.Rollout{Candidate: *f.facts.Base, Restore: &wire.Restore{}})
		require.NoError(t, err)
	})
}

func TestHostKeepsReportingAShrunkenBackupWithoutHelpFromTheDaemons(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		f.write("rows/table", strings.Repeat("row\n", 1<<18))
		f.backUp()
		f.write("rows/table", "")
		for i, fleet := range []string{"", "", "activated"} {
			f.settings.Origin.Fleet = fleet
			result, err := f.task(model.BackupTask, false)
			require.ErrorContains(t, err, "less than half")
			require.NotEmpty(t, result.Shrunk)
			require.Len(t, result.Snapshots, i+2)
		}
	})
}

func TestAcceptFlagClearsTheWarningAboutBackupsFromAnotherFleetCopy(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		// Simulate a backup taken by a copy of the fleet that was restored for testing.
		f.settings.Origin = restorepoint.Origin{Fleet: "ours", Generation: 2, Number: 1}
		f.backUp()
		for number, accepted := range []bool{false, true} {
			f.settings.Origin = restorepoint.Origin{Fleet: "ours", Generation: 1, Number: uint64(number)}
			f.settings.Overrule = accepted
			require.Equal(t, accepted, f.backUp().Fork.Description == "")
		}
	})
}

func TestFolderThatWasSetAsideIsDeletedAWeekAfterItsBackup(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		f.settings.Origin = restorepoint.Origin{Fleet: "ours", Generation: 1}
		snapshots := map[string]string{}
		for _, rollout := range []string{"saved", "lost", "unsaved"} {
			require.NoError(t, os.CopyFS(f.dir.SetAside(rollout, "volumes"), os.DirFS(f.dir.Volumes())))
			if rollout != "unsaved" {
				f.settings.Discarded = &wire.Discarded{Rollout: rollout}
				snapshots[rollout] = f.backUp().Taken.ID
			}
		}
		f.settings.Discarded = nil
		repository := filepath.Join(strings.TrimPrefix(f.settings.Repository, "rest:"), "db/production")
		require.NoError(t, os.Remove(filepath.Join(repository, snapshots["lost"]+".json")))
		remaining := func() (names []string) {
			_, _ = f.task(model.BackupTask, false) // One of these backups is meant to fail.
			for _, aside := range f.settle().SetAside {
				names = append(names, filepath.Base(aside.Path))
			}
			return names
		}
		time.Sleep(wire.AsideStays - time.Hour)
		require.Len(t, remaining(), 3)

		time.Sleep(time.Hour)
		f.reboot()
		f.settings.Extra = true
		require.Len(t, remaining(), 3, "the caller may not delete")
		f.settings.Extra, f.settings.Damage = false, "a pack is missing"
		require.Len(t, remaining(), 3, "the snapshot may be unreadable")
		f.settings.Damage = ""
		require.Equal(t, []string{"lost", "unsaved"}, remaining())
		require.DirExists(t, filepath.Join(repository, snapshots["saved"]))
	})
}
