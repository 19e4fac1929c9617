// This file tests the schedule of drills, by planning a year of backups.

package plan

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// drillYear plays the coordinator's task loop and a home that ends each task within a minute.
type drillYear struct {
	*planner
	outcome model.CommandState // how the home ends a drill
	drills  []time.Time
	alarms  []string // each change of the drill's alarm
}

func newDrillYear(cron string) *drillYear {
	p := newTestPlanner()
	p.Served = p.Live
	p.Live.FinishedAt = new(noon)
	p.Settings.Backup = &model.Backup{Repository: "rest:backups", Cron: cron}
	p.Live.Revision.Pull, p.Live.Revision.Service.Image, p.Live.Revision.Service.Backup.Kind = true, "postgres:17", model.BackupPostgres
	return &drillYear{planner: p, outcome: model.CommandSucceeded}
}

// plan plans the tasks once, and lets the home run those that were added.
func (y *drillYear) plan() {
	changes := y.CommandChanges()
	y.Commands = nil
	for _, s := range changes.Schedules {
		y.Schedules = append(slices.DeleteFunc(y.Schedules, func(old record.Schedule) bool { return old.Task == s.Task }), s)
	}
	report := y.Reports["web1"]
	report.Commands = nil
	for _, c := range changes.Added {
		c.State, c.Host, c.Revision, c.RequestedAt = model.CommandRunning, "web1", y.Live.Revision.ID, y.snapshot.Now
		c.LeaseUntil = new(y.snapshot.Now.Add(time.Hour))
		result := &wire.BackupResult{Repository: "rest:backups", Taken: model.Snapshot{ID: c.ID}, Checked: c.Task == model.BackupCheckTask}
		end := wire.CommandReport{ID: c.ID, State: model.CommandSucceeded, Backup: result}
		if c.Task == model.BackupDrillTask {
			y.drills, end.State, end.Reason, result.Drill = append(y.drills, y.snapshot.Now), y.outcome, "the reason", &model.Drill{}
		}
		y.Commands, report.Commands = append(y.Commands, c), append(report.Commands, end)
	}
	y.Reports["web1"] = report
	alarm := "none"
	for _, problem := range (judge.Place{Environment: y.Environment, Snapshot: y.snapshot}).Judge(nil).Problems {
		if problem.Topic == judge.TopicDrill {
			alarm = problem.About
		}
	}
	y.alarms = slices.Compact(append(y.alarms, alarm))
}

// pass lets days go by. As in the coordinator, the tasks are planned only while one is open or due. It returns the number of new drills.
func (y *drillYear) pass(days int) int {
	before := len(y.drills)
	for end := y.snapshot.Now.AddDate(0, 0, days); y.snapshot.Now.Before(end); {
		y.plan()
		next := end
		for _, s := range y.Schedules {
			if s.NextAt != nil && s.NextAt.Before(next) {
				next = *s.NextAt
			}
		}
		if len(y.Commands) > 0 {
			next = y.snapshot.Now.Add(time.Minute)
		}
		y.snapshot.Now = next
	}
	return len(y.drills) - before
}

func TestYearOfSoundDrillsIsWeeklyAndRaisesNoAlarm(t *testing.T) {
	for _, cron := range []string{hourly, model.DefaultBackupCron} {
		y := newDrillYear(cron)
		y.pass(8)
		require.WithinDuration(t, noon, y.drills[0], 24*time.Hour, "the first drill follows the first backup")
		require.Equal(t, 52, y.pass(364))
		for _, at := range y.drills[1:] {
			require.Equal(t, "Wednesday 03:01", at.Format("Monday 15:04"))
		}
		require.Equal(t, []string{"none"}, y.alarms)
	}
}

func TestDrillFollowsTheFirstBackupAfterAChange(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*model.Revision)
		drills int
	}{
		"a variable":        {func(r *model.Revision) { r.Env = map[string]string{"A": "b"} }, 0},
		"a tag's new image": {func(r *model.Revision) { r.ImageDigest = "sha256:new" }, 1},
		"a flag":            {func(r *model.Revision) { r.Service.Args = []string{"-c", "hot_standby=on"} }, 1},
		"the load":          {func(r *model.Revision) { r.Service.Backup = model.BackupSteps{Load: []string{"load"}} }, 1},
		"plain files":       {func(r *model.Revision) { r.Service.Backup = model.BackupSteps{Stop: true} }, 0},
	} {
		y := newDrillYear(hourly)
		for y.pass(8); y.snapshot.Now.Weekday() != time.Thursday; {
			y.pass(1)
		}
		c.change(&y.Live.Revision)
		require.False(t, y.DrillDue(y.snapshot.Now), name)
		require.Equal(t, c.drills, y.pass(2), name)
	}
}

func TestDrillFollowsAChangeOfTheServersSettings(t *testing.T) {
	y := newDrillYear(hourly)
	for y.pass(8); y.snapshot.Now.Weekday() != time.Thursday; {
		y.pass(1)
	}
	y.LastBackup.Log = y.LastBackup.Log.After(wire.LogResult{Settings: "others"}, y.snapshot.Now)
	require.Equal(t, 1, y.pass(2))
}

func TestNoDrillIsScheduledIfItIsTurnedOff(t *testing.T) {
	off := newDrillYear(hourly)
	off.Settings.Backup.Drill = new(false)
	require.Zero(t, off.pass(15))
}

func TestSkippedDrillsWarnInTheThirdWeekAndHideNoFailure(t *testing.T) {
	y := newDrillYear(model.DefaultBackupCron)
	y.outcome = model.CommandMissed
	require.InDelta(t, 12, y.pass(12), 1, "it is tried each day")
	require.Equal(t, []string{"none"}, y.alarms)
	y.pass(3)
	for _, y.outcome = range []model.CommandState{model.CommandFailed, model.CommandMissed, model.CommandLost, model.CommandSucceeded} {
		y.pass(3)
	}
	require.Equal(t, []string{"none", "missed", "failed", "none"}, y.alarms)
}
