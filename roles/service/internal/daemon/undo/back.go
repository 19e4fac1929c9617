// This file implements the phases in which an undo is given up.

package undo

import (
	"cmp"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// abortRollouts aborts what has not gone live. A restore then puts the present data back, even during the switch.
func (s *step) abortRollouts() {
	s.change.Abort = rolloutsOf(s.progress)
	s.change.By = cmp.Or(s.progress.CancelledBy, s.progress.By)
}

func (s *step) awaitAborts() string {
	for _, id := range rolloutsOf(s.progress) {
		if r := s.rollout(id); !r.State.Final() {
			return r.Environment + " to return to its earlier state"
		}
	}
	return ""
}

// retreat chooses how the undo ends. It is called when no rollout can replace any more data.
func (s *step) retreat() {
	switch {
	case len(s.progress.Replaced) == 0:
		s.enter(model.UndoResuming)
	case s.progress.CancelledBy != "": // The site stays closed, because its version may not fit its data.
		s.finish(model.UndoAbandoned)
	default:
		s.enter(model.UndoStuck)
	}
}

// startAsBefore starts the version that the undo has stopped, unless a person has stopped it since.
func (s *step) startAsBefore() {
	e := s.Application
	s.progress.Stopped, s.progress.Start = false, ""
	if s.undo.Resumes && !e.Serves() && e.Live.PartOfUndo() {
		s.progress.Start = s.request(e.RollbackRequest(*e.Served))
	}
}

func (s *step) awaitAsBefore() string {
	e, start := s.Application, s.rollout(s.progress.Start)
	if !start.State.Final() {
		return e.Name + " to start again"
	}
	if start.State != model.Live || !e.Serves() {
		return ""
	}
	if what, gaveUp := s.unhealthy(e); !gaveUp {
		return what
	}
	return ""
}

func (s *step) reopen() {
	if s.progress.Failure != "" {
		s.finish(model.UndoFailed)
		return
	}
	s.finish(model.UndoCancelled)
}
