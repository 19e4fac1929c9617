// Package undo decides the next step of an undo. Except for [Read] it is pure: it uses neither SQL nor a clock.
//
// The API begins an undo by requesting a restore of each database, and a rollout that only puts the old version on the
// application's hosts. All of them wait in their phase Hold, so whatever can fail or takes long has happened before the
// site closes. Meanwhile no application on the data takes writes; see [record.Closure].
//
// The DeploymentCoordinator then calls [Advance] until the undo is over:
//
//	prepare ─▶ close ─▶ stop ─▶ switch ─▶ start ─▶ finished
//	   └─────────┴────────┴────────┴────────┴─▶ abort ─┬▶ resume ─▶ cancelled or failed   (no data was replaced)
//	                                                   └▶ stuck or abandoned              (some was)
//
// This file has the table of phases.
package undo

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Term describes the coordinator's present period of holding its role.
type Term struct {
	Generation uint64
	Since      time.Time // when it first read the database; the time before that counts towards no limit
}

// phase describes one phase of an undo.
type phase struct {
	name  model.UndoPhase
	begin func(*step)
	// await returns what the phase waits for, or "" once it is complete. It may give the undo up.
	await func(*step) string
	// limit returns how long the phase may wait. It is nil if the rollouts that it waits for have limits of their own.
	limit func(*step) time.Duration
	// late is called with the reason while the phase exceeds its limit.
	late func(*step, string)
	// leave is called when the phase is complete. If it is nil, the next phase of the table begins.
	leave func(*step)
}

func phases() []phase {
	return []phase{
		{name: model.UndoPreparing, await: (*step).awaitPreparation},
		{
			name: model.UndoClosing, begin: (*step).closeSite, await: (*step).awaitMaintenance,
			limit: func(*step) time.Duration { return time.Minute }, late: (*step).giveUp,
		},
		{
			name: model.UndoStopping, begin: (*step).stopApplication, await: (*step).awaitExit,
			limit: (*step).stopLimit, late: (*step).giveUp,
		},
		{name: model.UndoSwitching, begin: (*step).releaseRestores, await: (*step).awaitRestores},
		{
			name: model.UndoStarting, begin: (*step).startOldVersion, await: (*step).awaitOldVersion,
			limit: (*step).startLimit, late: (*step).askForHelp, leave: (*step).succeed,
		},
		{name: model.UndoAborting, begin: (*step).abortRollouts, await: (*step).awaitAborts, leave: (*step).retreat},
		{
			name: model.UndoResuming, begin: (*step).startAsBefore, await: (*step).awaitAsBefore,
			limit: (*step).startLimit, late: func(s *step, _ string) { s.reopen() }, leave: (*step).reopen,
		},
		{name: model.UndoStuck, await: func(*step) string { return "somebody to repeat or cancel the undo" }},
	}
}

// step computes one change of an undo.
type step struct {
	Facts
	term     Term
	undo     *record.Undo
	progress *model.UndoProgress
	change   record.UndoChange
}

// Advance returns the next change of an undo, and whether there is any. It moves on by at most one phase, so that the
// rollouts of a phase are stored before anything waits for them.
func Advance(u *record.Undo, f Facts, term Term) (_ record.UndoChange, changed bool) {
	s := &step{Facts: f, term: term, undo: u.Clone()}
	s.progress = s.undo.Progress
	s.change = record.UndoChange{Environment: u.Environment, Old: u, New: s.undo, By: u.Progress.By}
	s.noteReplaced()
	s.advance()
	return s.change, !reflect.DeepEqual(u, s.change.New)
}

func (s *step) advance() {
	table := phases()
	i := slices.IndexFunc(table, func(p phase) bool { return p.name == s.progress.Phase })
	retreating := s.progress.Phase == model.UndoAborting || s.progress.Phase == model.UndoResuming
	if i < 0 || s.progress.CancelledBy != "" && !retreating {
		s.enter(model.UndoAborting)
		return
	}
	present := table[i]
	waiting := present.await(s)
	switch {
	case s.progress.Phase != present.name:
	case waiting == "" && present.leave != nil:
		present.leave(s)
	case waiting == "":
		s.enter(table[i+1].name)
	case present.limit != nil && s.waited() > present.limit(s):
		s.progress.Waiting = waiting
		present.late(s, fmt.Sprintf("it has waited %s for %s", present.limit(s), waiting))
	default:
		s.progress.Waiting = waiting
	}
}

func (s *step) enter(name model.UndoPhase) {
	s.progress.Phase, s.progress.Since, s.progress.Waiting = name, s.Now, ""
	for _, p := range phases() {
		if p.name == name && p.begin != nil {
			p.begin(s)
		}
	}
}

// waited returns for how long this coordinator has seen the undo in its present phase.
func (s *step) waited() time.Duration {
	since := s.progress.Since
	if since.Before(s.term.Since) || since.After(s.Now) {
		since = s.term.Since
	}
	return s.Now.Sub(since)
}

// giveUp turns the undo back because of a failure.
func (s *step) giveUp(why string) {
	s.progress.Failure = why
	s.enter(model.UndoAborting)
}

// askForHelp reports a failure, but goes on waiting, because the hosts may still succeed.
func (s *step) askForHelp(why string) { s.progress.Failure = why }

func (s *step) finish(outcome model.UndoOutcome) {
	s.progress.Outcome, s.progress.FinishedAt, s.progress.Waiting = outcome, s.Now, ""
	s.change.New, s.change.Finished = nil, &s.undo.UndoPlan
	s.change.Open = s.undo.Maintenance && outcome != model.UndoAbandoned
}

// request adds a rollout of the application, and returns its id.
func (s *step) request(r record.Request) string {
	r.ID, r.By = ulid.Make().String(), cmp.Or(s.progress.CancelledBy, s.progress.By)
	r.Undo = &record.UndoPart{Environment: s.undo.Environment, ID: s.progress.ID}
	if r.Restore != nil {
		r.Undo.SkipBackup = r.Restore.Undo.SkipBackup
	}
	s.change.Requests = append(s.change.Requests, r)
	return r.ID
}
