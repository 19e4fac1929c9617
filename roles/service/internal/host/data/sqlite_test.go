//go:build e2e

// This file tests what backups remember about an SQLite database. It needs sqlite3.

package data

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// withDatabase runs a test on a home whose volume has the sound database rows/db.
func withDatabase(t *testing.T, steps model.BackupSteps, test func(*testing.T, *fixture)) {
	if _, err := exec.LookPath("sqlite3"); err != nil {
		sample.Unavailable(t, "sqlite3 is missing; make programs installs it")
	}
	withHome(t, steps, func(t *testing.T, f *fixture) {
		f.sql("rows/db", "CREATE TABLE orders (id INTEGER PRIMARY KEY AUTOINCREMENT)")
		test(t, f)
	})
}

func (f *fixture) sql(path, statements string) string {
	out, err := exec.Command("sqlite3", f.dir.Volumes(path), statements).CombinedOutput()
	require.NoError(f.t, err, "%s", out)
	return strings.TrimSpace(string(out))
}

// cut leaves only the first page of a database.
func (f *fixture) cut(path string) { require.NoError(f.t, os.Truncate(f.dir.Volumes(path), 4096)) }

func TestOverwrittenDatabaseFailsBackupsUntilItIsAccepted(t *testing.T) {
	withDatabase(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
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

func TestOnlyADatabaseThatWasSoundFailsABackupOrAMove(t *testing.T) {
	backUp := func(stopped bool) func(*fixture) string {
		return func(f *fixture) string {
			base := f.facts.Base
			defer func() { f.facts.Base = base }()
			if _, err := f.task(model.BackupTask, stopped); err != nil {
				return err.Error()
			}
			return ""
		}
	}
	move := func(f *fixture) string {
		defer f.LeaveFleet()
		f.Follow(&wire.Order{Handover: &wire.Handover{Rollout: "move", Step: wire.Stopped, Backup: true}}, "")
		return f.settle().Handover.Failure
	}
	for name, c := range map[string]struct {
		steps   model.BackupSteps
		failure func(*fixture) string
	}{
		"running": {failure: backUp(false)}, "stopped": {failure: backUp(true)}, "move": {failure: move},
		"stop: true": {model.BackupSteps{Stop: true}, backUp(false)},
	} {
		t.Run(name, func(t *testing.T) {
			withDatabase(t, c.steps, func(t *testing.T, f *fixture) {
				sound := f.backUp()
				require.Equal(t, 1, sound.SQLite)
				f.settings.Last = sound.Taken
				f.sql("rows/upload", "CREATE TABLE tiles (n)")
				f.cut("rows/upload")
				require.Empty(t, c.failure(f))
				f.settings.Last = f.backUp().Taken
				_, err := f.task(model.BackupDrillTask, false)
				require.NoError(t, err)

				f.cut("rows/db")
				for range 2 {
					require.Regexp(t, "volumes/rows/db is damaged.*"+f.settings.Last.ID, c.failure(f))
				}
				repository := strings.TrimPrefix(f.settings.Repository, "rest:")
				require.DirExists(t, repository+"/db/production/"+f.settings.Last.ID)
			})
		})
	}
}

func TestNewHomeKnowsWhichDatabasesWereSound(t *testing.T) {
	withDatabase(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		f.sql("rows/upload", "CREATE TABLE tiles (n)")
		f.cut("rows/upload")
		f.settings.Last = f.backUp().Taken
		require.NoError(t, os.Remove(f.dir.Databases()))
		o := wire.Rollout{ID: "restore", Candidate: *f.facts.Base, Restore: &wire.Restore{}}
		_, err := f.Restores.Fill(t.Context(), o, nil, nil, nil)
		require.NoError(t, err)
		f.cut("rows/db")
		_, err = f.task(model.BackupTask, false)
		require.ErrorContains(t, err, "volumes/rows/db is damaged")
		require.NotContains(t, err.Error(), "upload")

		t.Log("a host without a list assumes that every database was sound")
		require.NoError(t, os.Remove(f.dir.Databases()))
		_, err = f.task(model.BackupTask, false)
		require.ErrorContains(t, err, "volumes/rows/db is damaged")
	})
}

func TestRestoreKeepsTheLastNumbersAndOnlyAnUndoKeepsNewFiles(t *testing.T) {
	for _, isUndo := range []bool{false, true} {
		withDatabase(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
			const order = "INSERT INTO orders DEFAULT VALUES; SELECT group_concat(id) FROM orders"
			f.sql("rows/db", order)
			f.backUp()
			o := wire.Rollout{ID: "check", Candidate: *f.facts.Base, Restore: &wire.Restore{KeepsNewFiles: isUndo}}
			p, err := f.Restores.Fill(t.Context(), o, nil, nil, nil)
			require.NoError(t, err)
			if isUndo { // Its second rollout takes the download over.
				o.ID, o.Restore.Prepared = "start", o.ID
				p, err = f.Restores.Fill(t.Context(), o, nil, nil, nil)
				require.NoError(t, err)
			}
			f.sql("rows/db", order)
			f.write("rows/photo", "uploaded after the download")

			f.facts.Restore, f.prepared = o.ID, p
			f.settle()
			require.Equal(t, "1,3", f.sql("rows/db", order))
			_, err = os.Stat(f.dir.Volumes("rows/photo"))
			require.Equal(t, isUndo, err == nil)
			warning, err := f.Restores.Finish(t.Context(), o.Candidate.Revision, *p, nil)
			require.NoError(t, err)
			require.Empty(t, warning)
		})
	}
}
