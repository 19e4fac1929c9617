// This file implements the phases that lead to the old version on the old data.

package undo

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// restores returns the rollouts that restore other environments than the application, in the order of their names.
func (s *step) restores() (all []record.Rollout) {
	for _, name := range slices.Sorted(maps.Keys(s.progress.Restores)) {
		r := s.rollout(s.progress.Restores[name])
		r.Environment = name
		all = append(all, r)
	}
	return all
}

// noteReplaced records the restores that have gone live. From the first one on, the versions are undone.
func (s *step) noteReplaced() {
	for _, r := range append(s.restores(), s.Rollouts[s.progress.Start]) {
		if r.Restore == nil || r.State != model.Live || s.progress.Replaced[r.Environment] == r.ID {
			continue
		}
		if s.progress.Replaced == nil {
			s.progress.Replaced = map[string]string{}
		}
		s.progress.Replaced[r.Environment] = r.ID
		s.change.MarkedUndone = s.undo.Undoes
	}
}

// giveUpOnFailure gives the undo up if one of the rollouts has failed, and reports whether it did.
func (s *step) giveUpOnFailure(rollouts ...record.Rollout) bool {
	for _, r := range rollouts {
		name := cmp.Or(r.Environment, s.undo.Environment)
		switch data := s.Data[name]; {
		case hasFailed(r):
			s.progress.Log = r.Progress.Log
			s.giveUp(name + ": " + cmp.Or(r.Progress.Reason, r.AbortReason()))
		case data != nil && r.State == model.Live && data.Home.Rollout != r.ID:
			s.giveUp(name + " was restored again meanwhile")
		default:
			continue
		}
		return true
	}
	return false
}

// prepared returns the rollouts that must be held before anything stops.
func (s *step) prepared() []record.Rollout {
	all := append(s.restores(), s.rollout(s.progress.Check))
	for _, name := range slices.Sorted(maps.Keys(s.progress.Checks)) {
		r := s.rollout(s.progress.Checks[name])
		r.Environment = name
		all = append(all, r)
	}
	return all
}

func (s *step) awaitPreparation() string {
	if s.undo.CloseFirst || s.undo.Resumes && !s.Application.Serves() {
		s.closeSite()
	}
	prepared := s.prepared()
	if s.giveUpOnFailure(prepared...) {
		return ""
	}
	if what := s.awaitedClosure(); what != "" {
		return what
	}
	for _, r := range prepared {
		if !r.Document().HasDownloaded() {
			return activity(r)
		}
	}
	// The application's stop would wait for a running command, with the site closed.
	for _, c := range s.Application.Commands {
		if c.State == model.CommandRunning && !model.IsBackupTask(c.Task) && s.Host(c.Host).Present {
			return fmt.Sprintf("a task or a command of env exec to finish; to stop it: "+
				"forgeyard env tasks %s --cancel %s", s.undo.Environment, cmp.Or(c.Task, c.ID))
		}
	}
	return ""
}

func (s *step) closeSite() {
	if e := s.Application; e.Settings.Public() && e.Maintenance == nil && !s.progress.Closed {
		s.undo.Maintenance, s.change.Close = true, true
	}
	s.progress.Closed = true
}

func (s *step) awaitMaintenance() string {
	if s.giveUpOnFailure(s.prepared()...) {
		return ""
	}
	for _, h := range s.Hosts {
		if h.Present && s.Application.AwaitsRules(h, s.term.Generation) {
			return h.Name + " to show the maintenance page"
		}
	}
	return ""
}

func (s *step) stopApplication() {
	e := s.Application
	s.undo.Resumes = s.undo.Resumes || e.Serves()
	s.change.Abort = append(slices.Sorted(maps.Values(s.progress.Checks)), s.progress.Check)
	s.progress.Stop = s.request(record.Request{Environment: e.Name, Action: model.Stop, Selector: e.Live.Selector})
}

func (s *step) stopLimit() time.Duration {
	limit := s.Application.StopTime()
	for _, e := range s.Others {
		limit = max(limit, e.StopTime())
	}
	return limit
}

func (s *step) awaitExit() string {
	e, stop := s.Application, s.rollout(s.progress.Stop)
	if s.giveUpOnFailure(append(s.restores(), stop)...) {
		return ""
	}
	if stop.State != model.Live {
		return e.Name + " to stop"
	}
	what := s.AwaitedExit(e, s.undo.MayBeAbsent)
	for _, other := range s.Others {
		what = cmp.Or(what, s.AwaitedExitOfUser(other, s.undo.MayBeAbsent))
	}
	return what
}

func (s *step) releaseRestores() { s.progress.Stopped = true }

func (s *step) awaitRestores() string {
	if s.giveUpOnFailure(s.restores()...) {
		return ""
	}
	for _, r := range s.restores() {
		if r.Progress.Phase == model.BackUp && r.State == model.Running {
			return r.Environment + " to back up its present data"
		}
		if r.State != model.Live {
			return r.Environment + " to finish replacing its data"
		}
	}
	// The application would fail at its first start without them, and be restarted only after a pause.
	for _, r := range s.restores() {
		if r.RestoresExternal() { // Its server has not restarted.
			continue
		}
		if what, _ := s.unhealthy(s.Data[r.Environment]); what != "" && s.Now.Sub(*r.FinishedAt) < record.StopMargin {
			return what
		}
	}
	return ""
}

// startFrom returns the request that starts the revision which a check has put on the hosts. It runs no migration.
func startFrom(e *record.Environment, check record.Rollout) record.Request {
	r := record.Request{
		Environment: e.Name, Action: model.Rollback, From: check.ID, Selector: check.Selector,
		Policy: model.Policy{Watch: new(model.Duration)}, DroppedVolumes: check.DroppedVolumes,
	}
	if e.Served.Revision.Version != check.Revision.Version {
		r.Undoes = e.Served.ID
	}
	return r
}

// migrateFrom is like startFrom, but runs the revision's migration first.
func migrateFrom(e *record.Environment, check record.Rollout) record.Request {
	r := startFrom(e, check)
	r.Action, r.Policy.Absent = model.Deploy, check.Policy.Absent
	return r
}

func (s *step) startOldVersion() {
	e, check := s.Application, s.rollout(s.progress.Check)
	r := startFrom(e, check)
	if check.Restore != nil {
		restore := *check.Restore
		restore.Prepared, restore.Live = check.ID, e.LiveID
		r.Action, r.Restore = model.Restart, &restore
	} else {
		s.releaseOthers()
		if s.undo.Migrates {
			r = migrateFrom(e, check)
		}
	}
	s.progress.Start = s.request(r)
}

func (s *step) startLimit() time.Duration {
	service := s.Application.Served.Revision.Service
	limit := time.Duration(service.Health.Within) + record.StopMargin
	if s.undo.Migrates {
		limit += time.Duration(service.Timeout)
	}
	if start := s.Rollouts[s.progress.Start]; start.Restore != nil && start.State != model.Live {
		limit += start.Restore.Backup.TimeLimit()
	}
	return limit
}

func (s *step) awaitOldVersion() string {
	e, start := s.Application, s.rollout(s.progress.Start)
	if s.giveUpOnFailure(append(s.restores(), start)...) {
		return ""
	}
	if start.State != model.Live {
		return fmt.Sprintf("%s to start %s", e.Name, s.undo.Version)
	}
	if !e.Serves() {
		s.giveUp(e.Name + " was stopped by " + e.Live.RequestedBy)
		return ""
	}
	s.releaseOthers()
	if s.undo.Migrates && start.Restore != nil { // The migration needs the restored volumes.
		s.progress.Start = s.request(migrateFrom(e, s.rollout(s.progress.Check)))
		return e.Name + " to run its migration"
	}
	what, gaveUp := s.unhealthy(e)
	if gaveUp {
		s.askForHelp("it has waited in vain for " + what)
	}
	return what
}

func (s *step) succeed() {
	s.progress.Failure = ""
	s.finish(model.UndoFinished)
}
