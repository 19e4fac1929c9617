// This file tests backups and restores while another copy of the fleet uses the backup repository, and after the fleet's
// database was restored.

package services

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// onRequestOnly gives the environment a backup without a schedule, and returns the folder in the repository that holds its snapshots.
func (w *world) onRequestOnly(keep int) (snapshots string) {
	withBackup := w.withBackup()
	w.set(func(s *model.Settings) {
		withBackup(s)
		s.Backup.Keep.Last, s.Backup.Cron = keep, "0 0 29 2 *"
		snapshots = filepath.Join(strings.TrimPrefix(s.Backup.Repository, "rest:"), production)
	})
	return snapshots
}

func (w *world) takeSnapshot() string {
	w.Await("the home reports no problem", func() bool { return w.environment().Hosts[0].Problem == "" })
	w.runTask(model.BackupTask, model.CommandSucceeded)
	return w.environment().Data.Backup.Last.ID
}

func TestBackupsStayIntactWhenAReplacedServerComesBack(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		repository, home := w.onRequestOnly(1), w.Hosts[0]
		loseServer := func(restoreFleet func()) {
			home.Stop()
			require.NoError(t, os.RemoveAll(environmentDir(home)))
			w.recoverDatabase(restoreFleet)
			home.Reboot()
			w.awaitPresent(len(w.Hosts))
		}
		w.takeSnapshot()
		saved := w.backUp()
		w.takeSnapshot()
		// Take one more backup now, but hide it until after the restore. It then looks as if the lost server had come back and taken a backup.
		late := w.withToken("ci", "--ship", production)
		late.exits(0, "", "env", "backup", production)
		returned := w.environment().Data.Backup.Last.ID
		file := filepath.Join(repository, returned+".json")
		require.NoError(t, os.Rename(file, file+".hidden"))
		loseServer(saved)
		w.ends(w.restore(model.RestoreRequest{}), model.Live)
		w.takeSnapshot()
		require.Empty(t, w.dataNotes(), "a restore alone is no fork")

		require.NoError(t, os.Rename(file+".hidden", file))
		own := w.takeSnapshot()
		require.Regexp(t, "another copy.*"+returned, w.finds("FY-SVC-052").Evidence)
		require.Contains(t, w.ends(w.restore(model.RestoreRequest{}), model.Live).Snapshot, own)

		loseServer(w.backUp())
		require.Regexp(t, "more than one history.*"+own+".*"+returned, w.ends(w.restore(model.RestoreRequest{}), model.Reverted).Reason)
		w.ends(w.restore(model.RestoreRequest{Snapshot: own}), model.Live)
		w.runTask(model.BackupAcceptTask, model.CommandSucceeded)
		w.takeSnapshot()
		require.Empty(t, w.dataNotes())
		require.FileExists(t, file)
	})
}

func TestBackupWorksIfTheHostRunsAVersionThatTheRestoredDatabaseLacks(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.onRequestOnly(1)
		w.takeSnapshot()
		saved := w.backUp()
		later := w.try(dumping, model.Live).Version
		w.takeSnapshot()
		w.recoverDatabase(saved)
		w.Await("the home runs what the database has lost", func() bool { return w.environment().Hosts[0].Holds })
		w.Await("the coordinator has dropped the starts from before the restore", func() bool {
			return w.count("SELECT count(*) FROM forge.task_schedules WHERE generation = 1") == 0
		})
		w.takeSnapshot()
		require.Equal(t, later, w.environment().Data.Backup.Last.Version)
		require.Empty(t, w.dataNotes(), "the host remembers the snapshot that the database has lost")
	})
}

func TestBackupSizeWarningClearsWhenTheDataGrowsBack(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.onRequestOnly(1)
		table := environmentDir(w.Hosts[0], "volumes/rows/table")
		require.NoError(t, os.WriteFile(table, make([]byte, 1<<20), 0o600))
		w.takeSnapshot()
		require.NoError(t, os.Truncate(table, 10))
		w.runTask(model.BackupTask, model.CommandFailed)
		require.NoError(t, os.Truncate(table, 2<<20))
		newest := w.takeSnapshot()
		require.Empty(t, w.dataNotes())
		require.Contains(t, w.ends(w.restore(model.RestoreRequest{}), model.Live).Snapshot, newest)
	})
}

func TestReleaseIsNotDeletedWhileABackupSnapshotNeedsIt(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.onRequestOnly(1)
		w.takeSnapshot()
		version := w.environment().Live.Version
		for range 3 {
			w.try(dumping, model.Live)
		}
		const deletes = `SELECT count(*) WHERE forge.delete_release('shop', $1, true, 'retention') IS NULL`
		require.Zero(t, w.count(deletes, version))
		w.takeSnapshot()
		require.Equal(t, 1, w.count(deletes, version))
	})
}
