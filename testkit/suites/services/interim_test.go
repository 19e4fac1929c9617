// This file tests the interim backups of volumes that have changed, on simulated hosts.

package services

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const plainFiles = "run: [serve]\nvolumes: {rows: rows}\nhealth: {steady: 500ms}\ndrain: 1s\n"

// startBackedUp starts a service on the first host, and takes its only scheduled backup. It returns the repository.
func (w *world) startBackedUp(service string) (repository string) {
	w.startDatabase(service)
	change := w.withBackup()
	w.set(func(s *model.Settings) {
		change(s)
		s.Backup.Cron, s.Backup.Keep = "0 0 29 2 *", model.Keep{Last: 1}
		repository = strings.TrimPrefix(s.Backup.Repository, "rest:")
	})
	w.writeRow(w.Hosts[0], "first")
	w.runTask(model.BackupTask, model.CommandSucceeded)
	return repository
}

func (w *world) interimRuns() int {
	return w.count(`SELECT count(*) FROM forge.commands WHERE task = $1`, model.BackupInterimTask)
}

func TestLostHostCostsOnlyTheFilesOfTheLastMinutes(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		old, spare := w.Hosts[0], w.Hosts[1]
		w.startBackedUp(plainFiles)
		scheduled := w.environment().Data.Backup.Last.ID
		<-time.After(3 * time.Minute)
		require.Zero(t, w.interimRuns(), "nothing has changed")

		w.writeRow(old, "second")
		<-time.After(2 * time.Minute)
		backup := w.environment().Data.Backup
		require.NotNil(t, backup.Interim)
		require.Equal(t, scheduled, backup.Last.ID)
		old.Reboot()
		<-time.After(3 * time.Minute)
		require.Equal(t, 1, w.interimRuns())

		old.Stop()
		w.awaitPresent(2)
		w.giveLabel(spare)
		restored := w.ends(w.restore(model.RestoreRequest{To: spare.Name, OldHomeIsOff: true}), model.Live)
		require.Contains(t, restored.Receipt.Snapshot, backup.Interim.ID)
		require.Equal(t, []string{"first", "second"}, rowsOn(spare))

		t.Log("on the host that has the data, a restore is for a mistake, which the interim snapshot may have too")
		w.servedBy(spare)
		w.ends(w.restore(model.RestoreRequest{}), model.Live)
		require.Equal(t, []string{"first"}, rowsOn(spare))
		w.servedBy(spare)
		w.ends(w.restore(model.RestoreRequest{Snapshot: backup.Interim.ID}), model.Live)
		require.Equal(t, []string{"first", "second"}, rowsOn(spare))
	})
}

func TestInterimSnapshotsAreThinnedAndFloodNothing(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		repository := filepath.Join(w.startBackedUp(plainFiles), production)
		w.writeRow(w.Hosts[0], "second")
		<-time.After(2 * time.Minute)
		text, err := os.ReadFile(filepath.Join(repository, w.environment().Data.Backup.Interim.ID+".json"))
		require.NoError(t, err)
		var old map[string]json.RawMessage // the record of a snapshot in the simulated repository
		require.NoError(t, json.Unmarshal(text, &old))
		old["Time"] = fmt.Appendf(nil, "%q", time.Now().Add(-48*time.Hour).UTC().Format(time.RFC3339))
		for n := range 20 {
			id := fmt.Sprintf("abcdef%02d", n)
			old["ID"] = fmt.Appendf(nil, "%q", id)
			text, err := json.Marshal(old)
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(filepath.Join(repository, id+".json"), text, 0o600))
		}
		w.writeRow(w.Hosts[0], "third")
		<-time.After(2 * time.Minute)
		stored, err := filepath.Glob(filepath.Join(repository, "*.json"))
		require.NoError(t, err)
		require.Len(t, stored, 3, "the backup and the two recent interim snapshots")

		var snapshots model.SnapshotList
		w.via.Call(http.MethodGet, envPath+"/snapshots", nil, &snapshots)
		require.Len(t, snapshots.Snapshots, 1)
		require.Contains(t, strings.Join(stored, " "), snapshots.Snapshots[0].ID)
		var history model.CommandList
		w.via.Call(http.MethodGet, envPath+"/commands", nil, &history)
		require.Len(t, history.Commands, 2)
	})
}

func TestServiceThatStopsOrDumpsForItsBackupKeepsItsSchedule(t *testing.T) {
	t.Parallel()
	for name, service := range map[string]string{
		"dump": strings.Replace(dumping, "protocol: tcp\n", "", 1), "stop": plainFiles + "backup: {stop: true}",
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, func(t *testing.T, w *world) {
				w.startBackedUp(service)
				w.writeRow(w.Hosts[0], "second")
				<-time.After(3 * time.Minute)
				require.Zero(t, w.interimRuns())
			})
		})
	}
}

func TestInterimSnapshotOfVanishedFilesIsAnAlarmAndNotRestored(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		old, spare := w.Hosts[0], w.Hosts[1]
		w.startBackedUp(plainFiles)
		large := environmentDir(old, "volumes/rows/large")
		require.NoError(t, os.WriteFile(large, make([]byte, 2<<20), 0o600))
		w.runTask(model.BackupTask, model.CommandSucceeded)
		require.NoError(t, os.Remove(large))
		<-time.After(3 * time.Minute)
		const alarms = `SELECT count(*) FROM forge.conditions WHERE subject LIKE '%@backup-interim' AND trouble <> ''`
		require.Equal(t, 1, w.count(alarms))

		old.Stop()
		w.awaitPresent(2)
		w.giveLabel(spare)
		refused := w.ends(w.restore(model.RestoreRequest{To: spare.Name, OldHomeIsOff: true}), model.Reverted)
		require.Contains(t, refused.Reason, "less than half")
	})
}

func TestHangingRepositoryIsAnAlarmUntilTheChangesAreSaved(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		hanging := filepath.Join(w.startBackedUp(plainFiles), "hanging")
		<-time.After(time.Minute)
		require.NoError(t, os.WriteFile(hanging, nil, 0o600))
		w.writeRow(w.Hosts[0], "second")
		<-time.After(3 * time.Minute)
		require.Empty(t, w.environment().Alarms())
		<-time.After(2*time.Minute + 5*time.Second)
		require.Equal(t, []string{"backup"}, w.environment().Alarms())
		require.Contains(t, w.finds("FY-SVC-052").Fix, "forgeyard env tasks "+production)

		require.NoError(t, os.Remove(hanging))
		w.Await("the alarm ends", func() bool { return w.environment().Data.Backup.Interim != nil })
		require.Zero(t, w.finding("FY-SVC-052"))

		t.Log("the time that the backup has waited does not delay the next one")
		w.writeRow(w.Hosts[0], "third")
		<-time.After(90 * time.Second)
		require.Equal(t, 2, w.interimRuns())
	})
}
