// This file tests a database whose clock was wrong for a moment.

package builds

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestBuildScheduleSurvivesABackwardClockCorrection(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		setClockAhead := func(by time.Duration) {
			_, err := w.sql.Exec(t.Context(), dbclock.OffsetSQL(by))
			require.NoError(t, err)
		}
		scheduled := func(state string) int {
			return w.count(`SELECT count(*) FROM forge.builds WHERE cause = 'schedule' AND state = $1`, state)
		}
		// The database's clock begins at midnight, so this schedule is first due in three hours.
		w.reaches(w.push(trunk, pushes.Files{buildFile: "on: {schedule: [{name: nightly, cron: '0 3 * * *'}]}\njobs: {test: {argv: [test]}}"}), model.Filtered)
		w.Await("the schedule is stored", func() bool { return len(w.repository(shop).Schedules) == 1 })
		setClockAhead(8 * time.Hour)
		w.Await("tonight's build seems missed", func() bool { return scheduled("missed") == 1 })
		setClockAhead(0)
		w.Await("it is no longer missed", func() bool { return scheduled("missed") == 0 })
		setClockAhead(3 * time.Hour)
		w.Await("it is built at its time", func() bool { return scheduled("running") == 1 })
	})
}

func TestNotificationRetrySurvivesABackwardClockCorrection(t *testing.T) {
	sample.Long(t)
	inStagedWorld(t, 1, func(t *testing.T, s *staged) {
		s.receivers.answerWith(func(*http.Request) (*http.Response, error) { return response(http.StatusInternalServerError, nil), nil })
		s.ship("run: [serve]\nbefore: [\"false\"]")
		s.Await("a delivery has failed", func() bool { return len(s.receivers.of("chat", true)) > 0 })
		_, err := s.sql.Exec(t.Context(), dbclock.OffsetSQL(8*time.Hour))
		require.NoError(t, err)
		s.Await("its retry is hours ahead", func() bool {
			return s.count(`SELECT count(*) FROM forge.notification_deliveries WHERE receiver = 'chat' AND retry_at > '2026-01-01 08:00Z'`) > 0
		})
		_, err = s.sql.Exec(t.Context(), dbclock.OffsetSQL(0))
		require.NoError(t, err)
		s.receivers.answerWith(nil)
		s.hears(release.RolloutReverted)
	})
}
