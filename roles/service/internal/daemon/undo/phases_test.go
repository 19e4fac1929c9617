// This file tests the decisions of an undo that depend on time, or on hosts that do not answer.

package undo

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var began = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// stopping returns an undo whose stop of the application is live, and has been confirmed by one of its two hosts.
func stopping() (*record.Undo, Facts) {
	u := &record.Undo{Maintenance: true, Resumes: true}
	u.Environment, u.Version, u.Undoes = "shop/web", "1", []string{"2"}
	u.Progress = &model.UndoProgress{
		Phase: model.UndoStopping, Since: began, Closed: true, Check: "check", Stop: "stop",
		Restores: map[string]string{"db/live": "restore"},
	}
	stop := record.Rollout{
		ID: "stop", Action: model.Stop, State: model.Live, Selector: []string{"web"}, Undo: &record.UndoPart{},
	}
	application := &record.Environment{
		Name: u.Environment, LiveID: stop.ID, Live: &stop, Served: &record.Rollout{ID: "2"},
		Reports: map[string]wire.Report{"a": {Decision: stop.ID}, "b": {Serving: "2"}},
	}
	f := Facts{
		Application: application,
		Data:        map[string]*record.Environment{"db/live": {Name: "db/live"}},
		Rollouts: map[string]record.Rollout{
			"stop":    stop,
			"check":   {ID: "check", State: model.Aborted},
			"restore": {ID: "restore", State: model.Running, Restore: &record.Restore{}},
		},
	}
	f.Now = began
	f.Hosts = []model.Host{{Name: "a", Present: true, Labels: stop.Selector}, {Name: "b", Labels: stop.Selector}}
	application.NoteSelected(f.Hosts)
	return u, f
}

func TestDataIsNotReplacedWhileTheApplicationMayWrite(t *testing.T) {
	u, f := stopping()
	change, _ := Advance(u, f, Term{Since: began})
	require.Equal(t, model.UndoStopping, change.New.Progress.Phase)
	require.Contains(t, change.New.Progress.Waiting, "b to come back")

	u.MayBeAbsent = 1
	change, _ = Advance(u, f, Term{Since: began})
	require.True(t, change.New.Progress.Stopped)

	f.Hosts[1].Present = true
	change, _ = Advance(u, f, Term{Since: began})
	require.False(t, change.New.Progress.Stopped)
}

func TestStopThatTakesTooLongGivesTheUndoUp(t *testing.T) {
	u, f := stopping()
	f.Now = began.Add(time.Hour)

	change, _ := Advance(u, f, Term{Since: f.Now.Add(-time.Second)})
	require.Equal(t, model.UndoStopping, change.New.Progress.Phase, "the time without a coordinator does not count")

	change, _ = Advance(u, f, Term{Since: began})
	require.Equal(t, model.UndoAborting, change.New.Progress.Phase)
	require.Contains(t, change.Abort, "restore")

	f.Rollouts["restore"] = record.Rollout{ID: "restore", State: model.Reverted}
	change, _ = Advance(change.New, f, Term{Since: began})
	require.Equal(t, model.UndoResuming, change.New.Progress.Phase)
	require.Len(t, change.Requests, 1)
	require.Equal(t, "2", change.Requests[0].From)
	require.Empty(t, change.MarkedUndone)
}

func TestSiteStaysClosedIfACancelComesTooLate(t *testing.T) {
	u, f := stopping()
	u.Progress.CancelledBy = "admin"
	change, _ := Advance(u, f, Term{Since: began})
	require.Equal(t, model.UndoAborting, change.New.Progress.Phase)

	f.Rollouts["restore"] = record.Rollout{
		ID: "restore", Environment: "db/live", State: model.Live, Restore: &record.Restore{},
	}
	change, _ = Advance(change.New, f, Term{Since: began})
	require.Equal(t, model.UndoAbandoned, change.Finished.Progress.Outcome)
	require.Equal(t, map[string]string{"db/live": "restore"}, change.Finished.Progress.Replaced)
	require.Equal(t, []string{"2"}, change.MarkedUndone)
	require.False(t, change.Open)
	require.Empty(t, change.Requests)
}
