// This file tests drills on simulated hosts: their schedule, their alarm, and the faults that may strike them.

package services

import (
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// drilled is a database in an image. Its drill downloads for 4 s, and then starts, loads and checks for 2 s each.
const drilled = `image: 127.0.0.1:5000/db:1
run: [serve, take=2s]
protocol: tcp
volumes: {rows: /rows, dumps: /dumps}
health: {steady: 500ms}
drain: 1s
backup: {dump: [true, 'copy=rows:dumps'], load: [true, 'copy=dumps:rows', take=2s], volumes: dumps, check: [true, take=2s]}`

func (w *world) drillStatus() model.DrillStatus { return *w.environment().Data.Backup.Drill }

func (w *world) drillsRun() int {
	return w.count(`SELECT count(*) FROM forge.commands WHERE task = $1`, model.BackupDrillTask)
}

// startDrilled starts the database `drilled` with one row and one snapshot. It returns a function that turns the drills on.
func (w *world) startDrilled() (turnOn func()) {
	w.startDatabase(drilled)
	withBackup := w.withBackup()
	w.set(func(s *model.Settings) { withBackup(s); s.Backup.Cron = "0 0 29 2 *" })
	w.writeRow(w.Hosts[0], "saved")
	w.runTask(model.BackupTask, model.CommandSucceeded)
	return func() { w.set(func(s *model.Settings) { withBackup(s); s.Backup.Drill = nil }) }
}

func TestDrillProvesABackupAndRaisesOneAlarm(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		turnOn, person := w.startDrilled(), &pipeline{w: w, admin: true}
		drill := []string{"env", "backup", production, "--drill"}
		require.Contains(t, w.finds("FY-SVC-057").Fix, "forgeyard "+strings.Join(drill, " "))
		require.Zero(t, w.drillsRun(), "the file has drill: false")

		w.writeRow(w.Hosts[0], "later")
		turnOn()
		w.Await("the schedule starts a drill", func() bool { return w.drillsRun() == 1 })
		snapshot := w.environment().Data.Backup.Last.ID
		person.exits(0, snapshot, drill...)
		require.Equal(t, 2, w.drillsRun())
		require.InDelta(t, 10, time.Duration(w.drillStatus().Passed.Took).Seconds(), 1)
		person.exits(0, "snapshot "+snapshot+" was restored", "env", "status", production)
		require.Empty(t, w.finding("FY-SVC-057").Code)
		require.Regexp(t, `class="drill">passed .*`+snapshot, w.browse(consolePage+"?tab=data", nil))
		require.Equal(t, []string{"later", "saved"}, rowsOn(w.Hosts[0]))
		require.NoDirExists(t, environmentDir(w.Hosts[0], "drill-scratch"))

		t.Log("a new check is drilled after the next backup, and its failures are one alarm")
		w.try(strings.Replace(drilled, "check: [true,", "check: [false,", 1), model.Live)
		require.Equal(t, 2, w.drillsRun())
		w.runTask(model.BackupTask, model.CommandSucceeded)
		w.Await("the drill fails", func() bool { return w.drillStatus().Failure != "" })
		person.exits(1, "FY-SVC-056", drill...)
		require.Contains(t, w.hears(release.TaskFailed)[release.TaskFailed].Cause, "check: exit status 1: false take=2s")
		require.Contains(t, w.finds("FY-SVC-056").Fix, "--drill")

		t.Log("a skipped drill does not end the alarm, and one that passes does")
		w.Hosts[0].FillDisk(true)
		person.exits(1, "disk space", drill...)
		w.Hosts[0].FillDisk(false)
		require.NotEmpty(t, w.drillStatus().Failure)
		w.try(drilled, model.Live)
		person.exits(0, "has passed", drill...)
		w.hears(release.TaskFailed, release.TaskMended)
	})
}

func TestOlderFileDoesNotTurnDrillsOff(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		turnOn, admin := w.startDrilled(), &pipeline{w: w, admin: true}
		turnOn()
		stored := func() string { return admin.exits(0, "", "env", "settings", production) }
		older := w.fileWith(stored())
		w.set(func(s *model.Settings) { *s = w.environment().Settings; s.Backup.Drill = new(true) })
		drilling := stored()
		withDrill := func(value string) string {
			return w.fileWith(strings.Replace(drilling, "drill: true", "drill: "+value, 1))
		}

		admin.exits(0, "keeping backup.drill, which the file omits", w.shipping(drilled, "--settings", older)...)
		require.True(t, w.drillStatus().Scheduled)
		admin.exits(0, "keeping backup.drill", "env", "set", older, "--keep-protections")
		// A client may drop the field when it sends back the settings that it has read.
		w.set(func(s *model.Settings) { *s = w.environment().Settings; s.Backup.Drill = nil })
		require.True(t, w.drillStatus().Scheduled)

		for _, off := range []struct {
			says string
			args []string
		}{
			{"are stored", []string{"env", "set", withDrill("none")}},
			{"are stored", []string{"env", "set", withDrill("false"), "--keep-protections"}},
			{"", w.shipping(drilled, "--settings", withDrill("none"))},
		} {
			admin.exits(0, off.says, off.args...)
			require.False(t, w.drillStatus().Scheduled, off.args)
			admin.exits(0, "are stored", "env", "set", withDrill("true"))
			require.True(t, w.drillStatus().Scheduled)
		}
		require.NotContains(t, admin.exits(0, "keeping backup,", "env", "set", w.settingsFile(), "--keep-protections"), "backup.drill")
		require.True(t, w.drillStatus().Scheduled)
	})
}

func TestLastProvenSnapshotOutlivesItsRetention(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDrilled()
		backup := *w.environment().Settings.Backup
		backup.Keep, backup.Drill = model.Keep{Last: 1}, new(true)
		w.set(func(s *model.Settings) { *s = w.environment().Settings; s.Backup = &backup })
		w.Await("the first drill passes", func() bool { return w.drillStatus().Passed != nil })
		proven, person := w.drillStatus().Passed.Snapshot.ID, &pipeline{w: w, admin: true}
		keptAfterBackup := func() (ids []string) {
			w.runTask(model.BackupTask, model.CommandSucceeded)
			var list model.SnapshotList
			w.via.Call(http.MethodGet, envPath+"/snapshots", nil, &list)
			for _, s := range list.Snapshots {
				ids = append(ids, s.ID)
			}
			return ids
		}

		w.try(strings.Replace(drilled, "check: [true,", "check: [false,", 1), model.Live)
		unproven := keptAfterBackup()[0]
		w.Await("the drill fails", func() bool { return w.drillStatus().Failure != "" })
		kept := keptAfterBackup()
		require.NotContains(t, kept, unproven)
		require.Contains(t, kept, proven)
		backup.Drill = new(false)
		w.set(func(s *model.Settings) { *s = w.environment().Settings; s.Backup = &backup })
		require.Contains(t, keptAfterBackup(), proven, "the alarm is still open")

		w.try(drilled, model.Live)
		person.exits(0, "has passed", "env", "backup", production, "--drill")
		require.NotContains(t, keptAfterBackup(), proven, "a newer one is proven")
	})
}

func TestDrillLeavesNothingBehindWhateverStrikesIt(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDrilled()
		h, scratch := w.Hosts[0], environmentDir(w.Hosts[0], "drill-scratch")
		w.writeRow(h, "later")
		begin := func(after time.Duration) (c model.Command) {
			w.via.Call(http.MethodPost, envPath+"/tasks/"+model.BackupDrillTask+"/run", struct{}{}, &c)
			w.Await("the drill has its folder", func() bool { _, err := os.Stat(scratch); return err == nil })
			<-time.After(after)
			require.DirExists(t, scratch)
			return c
		}
		cleaned := func() {
			w.Await("no scratch file remains", func() bool { _, err := os.Stat(scratch); return err != nil })
			h.FillDisk(false)
			w.servedBy(h)
		}
		for _, after := range []time.Duration{time.Second, 3 * time.Second, 5 * time.Second, 7 * time.Second, 9 * time.Second} {
			t.Log("faults ", after, " into the drill")
			down := 0
			for _, strike := range []func(model.Command){
				func(c model.Command) {
					w.via.Call(http.MethodPost, envPath+"/commands/"+c.ID+"/cancel", struct{}{}, nil)
				},
				func(model.Command) { h.FillDisk(true) },
			} {
				c := begin(after)
				strike(c)
				w.Await("the drill ends", func() bool {
					if !h.Serves(production) {
						down++
					}
					_, err := os.Stat(scratch)
					return err != nil
				})
				w.commandEndsAs(c, model.CommandMissed)
				cleaned()
			}
			require.Zero(t, down)

			c := begin(after)
			h.Stop()
			require.NoError(t, os.MkdirAll(scratch+"/left/by/the/crash", 0o700)) // A simulated keeper cleans up even when it is killed.
			h.Reboot()
			w.commandEndsAs(c, model.CommandLost)
			cleaned()
			require.Equal(t, []string{"later", "saved"}, rowsOn(h))
		}
		require.Empty(t, w.drillStatus().Failure)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.notifications WHERE message->>'kind' = $1`, release.TaskFailed))

		t.Log("it delays no backup and no rollout, and gives way to a restore")
		w.try(strings.Replace(drilled, "check: [true, take=2s]", "check: [true, take=1h]", 1), model.Live)
		c := begin(9 * time.Second)
		w.runTask(model.BackupTask, model.CommandSucceeded)
		w.try(drilled, model.Live)
		require.DirExists(t, scratch)
		w.ends(w.restore(model.RestoreRequest{}), model.Live)
		require.Contains(t, w.commandEndsAs(c, model.CommandMissed).Reason, "restore")
		cleaned()
	})
}

func TestDrillRunsNoCommandOutsideAContainer(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		w.runTask(model.BackupTask, model.CommandSucceeded)
		require.Contains(t, w.refusal(envPath+"/tasks/"+model.BackupDrillTask+"/run", struct{}{}), "only in an image")

		w.try(tcpWithVolumes+"backup: {stop: true}", model.Live)
		w.runTask(model.BackupTask, model.CommandSucceeded)
		require.NotContains(t, w.runTask(model.BackupDrillTask, model.CommandSucceeded).Log, "started", "plain files are only downloaded")
	})
}
