//go:build e2e

// This file tests what backups remember about an SQLite database. It needs sqlite3.

package data

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestOverwrittenDatabaseFailsBackupsUntilItIsAccepted(t *testing.T) {
	if _, err := exec.LookPath("sqlite3"); err != nil {
		sample.Unavailable(t, "sqlite3 is missing; make programs installs it")
	}
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		require.NoError(t, exec.Command("sqlite3", f.dir.Volumes("rows/db"), "CREATE TABLE orders (id)").Run())
		sound := f.backUp()
		require.Equal(t, 1, sound.SQLite)

		f.write("rows/db", "this is not a database any more")
		for range 2 {
			result, err := f.task(model.BackupTask, false)
			require.ErrorContains(t, err, "volumes/rows/db is damaged")
			require.Nil(t, result, "the fleet keeps the sound snapshot as its last one")
			f.reboot()
			f.facts.Stopped, f.facts.Idle = false, false
		}
		f.settings.Sound = model.Snapshot{ID: sound.Taken.ID}
		require.Len(t, f.backUp().Snapshots, 1, "the unsound snapshots are not listed")
		f.settings.Sound = model.Snapshot{}
		require.Zero(t, f.backUp().SQLite)
	})
}
