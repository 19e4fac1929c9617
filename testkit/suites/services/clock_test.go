// This file tests a database whose clock was wrong for a moment.

package services

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestTaskSchedulesSurviveABackwardClockCorrection(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		ran := func() int { return w.count(`SELECT count(*) FROM forge.commands WHERE state = 'succeeded'`) }
		version := w.try(good+"\ntasks: {bill: {run: [true], cron: '* * * * *'}}", model.Live).Version
		w.Await("the task is scheduled", func() bool { return w.count(`SELECT count(*) FROM forge.task_schedules`) == 1 })
		w.exec(dbclock.OffsetSQL(2 * time.Minute))
		w.Await("a due time has run too early", func() bool { return ran() == 1 })
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.commands WHERE state = 'missed'`))

		w.serve(version, w.Hosts...)
		w.Await("the request is counted", func() bool { return w.environment().LastHour != nil })

		w.exec(dbclock.OffsetSQL(0))
		require.Nil(t, w.environment().LastHour, "requests that are dated in the future would pass for the latest ones")
		require.True(t, within(65*time.Second, func() bool { return ran() == 2 }), "the due time that seemed missed runs")
		<-time.After(65 * time.Second)
		require.Equal(t, 2, ran(), "the due time that ran too early does not run again")
		w.requireEachDueTimeOnce()
	})
}
