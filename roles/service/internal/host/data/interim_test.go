// This file tests when the host asks for an interim backup, and when it reports that one is overdue.

package data

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// withInterims runs a test on a home that has its first backup, and watches its volumes.
func withInterims(t *testing.T, test func(*testing.T, *fixture)) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		f.backUp()
		f.changes.Follow(true)
		f.pass()
		test(t, f)
	})
}

// runUntil runs the loop until a report satisfies done, or for the given time. It returns the time that has passed.
func (f *fixture) runUntil(limit time.Duration, done func(wire.Report) bool) time.Duration {
	began := time.Now()
	for !done(f.pass()) && !f.loop.Due(began.Add(limit)) {
		f.loop.Next()
	}
	return time.Since(began)
}

func (f *fixture) start(task string) *eventloop.Job[error] {
	job := tasks.BackupJob{Task: task, Repository: f.settings, Revision: f.facts.Base.Revision, Log: io.Discard}
	return eventloop.Start(f.loop, func(ctx context.Context) error {
		_, err := f.Data.Run(ctx, job)
		return err
	})
}

func isDue(r wire.Report) bool     { return !r.InterimDue.IsZero() }
func isOverdue(r wire.Report) bool { return !r.UnsavedSince.IsZero() }

func TestOnlyOwnWorkLengthensTheRest(t *testing.T) {
	for name, c := range map[string]struct{ waits, works, want time.Duration }{
		"the bucket pauses": {waits: 30 * time.Second, want: time.Minute},
		"restic works":      {waits: 30 * time.Second, works: 6 * time.Second, want: 2 * time.Minute},
	} {
		for _, task := range []string{model.BackupTask, model.BackupInterimTask} {
			t.Run(name+" in "+task, func(t *testing.T) {
				withInterims(t, func(t *testing.T, f *fixture) {
					f.onBackup = func(restic.Contents) error {
						<-time.After(c.waits)
						f.changes.Observer(task).Spent(c.works)
						return nil
					}
					_, err := f.task(task, false)
					require.NoError(t, err)
					f.write("rows/upload", "new")
					require.InDelta(t, c.want, f.runUntil(time.Hour, isDue), float64(5*time.Second))
				})
			})
		}
	}
}

func TestFailingInterimBackupsAreRepeatedAndBecomeAnAlarm(t *testing.T) {
	withInterims(t, func(t *testing.T, f *fixture) {
		began := time.Now()
		f.write("rows/upload", "new")
		f.onBackup = func(restic.Contents) error { return errors.New("the bucket is full") }
		for range 10 {
			require.LessOrEqual(t, f.runUntil(time.Hour, isDue), 5*time.Minute)
			require.Equal(t, time.Since(began) >= wire.UnsavedLimit, isOverdue(f.pass()))
			_, err := f.task(model.BackupInterimTask, false)
			require.Error(t, err)
		}
		require.WithinDuration(t, began, f.pass().UnsavedSince, 5*time.Second)

		f.onBackup = func(restic.Contents) error { return nil }
		_, err := f.task(model.BackupInterimTask, false)
		require.NoError(t, err)
		require.Equal(t, time.Hour, f.runUntil(time.Hour, isOverdue))
	})
}

func TestChangeDuringAHangingBackupBecomesAnAlarm(t *testing.T) {
	for _, task := range []string{model.BackupTask, model.BackupInterimTask} {
		t.Run(task, func(t *testing.T) {
			withInterims(t, func(t *testing.T, f *fixture) {
				answers := make(chan struct{})
				f.onBackup = func(restic.Contents) error { <-answers; return nil }
				f.start(task)
				quiet := f.runUntil(10*time.Minute, isOverdue)
				f.write("rows/upload", "new")
				waited := f.runUntil(time.Hour, isOverdue)
				close(answers)

				require.False(t, isOverdue(f.settle()))
				require.Equal(t, 10*time.Minute, quiet, "nothing has changed")
				require.LessOrEqual(t, waited, wire.UnsavedLimit)
				require.GreaterOrEqual(t, waited, wire.UnsavedLimit-time.Minute)
			})
		})
	}
}

func TestLongBackupIsNoAlarmWhileItAdvances(t *testing.T) {
	withInterims(t, func(t *testing.T, f *fixture) {
		const advancing = 20 * time.Minute
		f.onBackup = func(restic.Contents) error {
			for range advancing / (10 * time.Second) {
				f.changes.Observer(model.BackupTask).Progressed()
				<-time.After(10 * time.Second)
			}
			<-time.After(10 * time.Minute)
			return nil
		}
		f.write("rows/upload", "new")
		f.start(model.BackupTask)
		waited := f.runUntil(time.Hour, isOverdue)
		f.settle()
		require.InDelta(t, advancing+wire.UnsavedLimit, waited, float64(15*time.Second))
	})
}

func TestRolloutsAndStopsDelayTheAlarmButDoNotHideIt(t *testing.T) {
	withInterims(t, func(t *testing.T, f *fixture) {
		f.write("rows/upload", "new")
		require.Equal(t, 2*time.Minute, f.runUntil(2*time.Minute, isOverdue))
		f.facts.RollingOut = true
		require.Equal(t, time.Hour, f.runUntil(time.Hour, isOverdue))
		f.facts.RollingOut = false
		require.Equal(t, 2*time.Minute, f.runUntil(2*time.Minute, isOverdue))
		base := f.facts.Base
		f.facts.Base = nil
		require.Equal(t, time.Hour, f.runUntil(time.Hour, isOverdue))
		f.facts.Base = base
		require.Equal(t, time.Minute, f.runUntil(time.Hour, isOverdue))

		f.facts.RollingOut = true
		require.True(t, isOverdue(f.pass()), "only a snapshot ends the alarm")
	})
}

func TestBusyServiceWithCostlyBackupsRaisesNoAlarm(t *testing.T) {
	for _, work := range []time.Duration{time.Second, 15 * time.Second, 150 * time.Second} {
		withInterims(t, func(t *testing.T, f *fixture) {
			f.onBackup = func(restic.Contents) error {
				<-time.After(work)
				f.changes.Observer(model.BackupInterimTask).Spent(work)
				return nil
			}
			for n := range 4 {
				f.write("rows/upload", "0123"[n:])
				f.runUntil(time.Hour, isDue)
				job := f.start(model.BackupInterimTask)
				f.runUntil(time.Hour, func(r wire.Report) bool { return job.Done || isOverdue(r) })
				wasInTime := job.Done
				f.settle()
				require.True(t, wasInTime, work)
				require.NoError(t, job.Result)
			}
		})
	}
}
