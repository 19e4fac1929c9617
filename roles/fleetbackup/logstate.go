// This file defines the stored state of the continuous backup of Patroni, and what others learn from it.

package fleetbackup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

// LogSlot is the slot that each member of Patroni must keep. The owner of the fleet's database needs REPLICATION too.
const LogSlot = pglog.SharedSlot

const (
	// logSilence is the age from which the stored state no longer proves that the log is current.
	logSilence = 3 * logEvery
	// logPatience is how long the log may be behind before that is a failure. Its notification follows a minute later.
	logPatience = 4 * time.Minute
	maxSpans    = 50
)

// logState is the content of forge.fleet_log, which is a stored format.
type logState struct {
	pglog.SharedState
	pglog.State        // without the key of its history
	Repository  string `json:"repository,omitempty"`
	Generation  uint64 `json:"generation,omitempty"`

	SeenAt      time.Time `json:"seen_at,omitzero"`      // when the coordinator has written this
	BehindSince time.Time `json:"behind_since,omitzero"` // zero while the log is current or off
	BaseProblem string    `json:"base_problem,omitempty"`
	SlotProblem string    `json:"slot_problem,omitempty"` // why Patroni retains WAL that the bucket has
	// Surveyed is the logRow.Suspicions at which the bucket was last listed.
	Surveyed int `json:"surveyed,omitempty"`
}

// logRow is the stored state, with what the server says about itself.
type logRow struct {
	State   logState
	System  string
	HasSlot bool
	Now     time.Time
	// Suspicions counts the replays that may have met a gap. Only the coordinator may write the state, so the
	// count is the key "suspicions" among the results of the fleet's backup.
	Suspicions int
}

func (t table) readLog(ctx context.Context) (r logRow, err error) {
	const logSQL = `
SELECT coalesce((SELECT state FROM forge.fleet_log), '{}'), coordination.system_identifier()::text,
       EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1), coordination.clock(),
       coalesce((SELECT (results->>'suspicions')::int FROM forge.fleet_backup), 0)`
	err = t.db.QueryRow(ctx, logSQL, pglog.SharedSlot).Scan(&r.State, &r.System, &r.HasSlot, &r.Now, &r.Suspicions)
	return r, err
}

// isShared reports whether the server is the fleet's Patroni. That lacks the slot while it creates a lost one again.
func (r logRow) isShared() bool { return r.HasSlot || slices.Contains(r.State.Systems, r.System) }

// proved returns the state, without a claim that the coordinator has not renewed.
func (r logRow) proved() logState {
	s := r.State
	if s.History.ID != "" && r.Now.Sub(s.SeenAt) > logSilence {
		s.Current, s.Problem, s.BehindSince = false, "no daemon receives it", cmp.Or(s.BehindSince, s.SeenAt)
	}
	return s
}

// endHistory forgets the present history. Its moments can still be restored.
func (s *logState) endHistory() {
	s.State, s.HasBase, s.Current = pglog.State{Gaps: s.Gaps}, false, false
}

// note takes over how far the shipper has come.
func (s *logState) note(state pglog.State, p pglog.Progress) {
	s.State, s.HasBase, s.Current, s.SlotProblem = state, p.History != "", p.Current, p.SlotProblem
	s.BaseProblem = ""
	if p.BaseProblem != "" {
		s.BaseProblem = "the base backup has failed: " + p.BaseProblem
	}
	if s.HasBase {
		s.extendSpan(p)
	}
	switch {
	case s.Current:
		s.Problem = ""
	case !s.HasBase:
		s.Problem = cmp.Or(s.BaseProblem, p.Problem, "its first base is being taken")
	default:
		s.Problem = cmp.Or(p.Problem, "it is catching up")
	}
}

// extendSpan lets the span of the present history reach as far as its WAL is stored.
func (s *logState) extendSpan(p pglog.Progress) {
	if len(s.Spans) == 0 || s.Spans[len(s.Spans)-1].History != p.History { // The bucket has not been listed yet.
		s.Spans = append(s.Spans, restorepoint.Period{History: p.History, From: s.Base.At, To: s.Base.At})
	}
	last := &s.Spans[len(s.Spans)-1]
	if p.SafeUntil.After(last.To) {
		last.To = p.SafeUntil
	}
	s.SafeUntil = last.To
	if p.HasGap {
		s.SafeUntil = p.SafeUntil
	}
}

// State implements pglog.Shared.
func (s *service) State(ctx context.Context) (pglog.SharedState, error) {
	r, err := s.table.readLog(ctx)
	state := r.proved()
	state.Spans = restorepoint.Without(state.Spans, state.Gaps)
	return state.SharedState, err
}

// watchedLog has the coordinator list the bucket after each replay that the stored WAL has not allowed.
type watchedLog struct{ *service }

// Replay implements pglog.Shared.
func (w watchedLog) Replay(ctx context.Context, r pglog.Request, use func(context.Context, pglog.Scratch) error) error {
	const suspectSQL = `
UPDATE forge.fleet_backup
   SET results = results || jsonb_build_object('suspicions', coalesce((results->>'suspicions')::int, 0) + 1)`
	err := w.service.Replay(ctx, r, use)
	if errors.As(err, new(restorepoint.Unreachable)) || errors.Is(err, pglog.ErrDamaged) {
		if _, unsaved := w.host.Store.Exec(ctx, suspectSQL); unsaved != nil {
			w.host.Logger.Warn("the status may offer moments of a gap until the next base", "error", unsaved)
		}
	}
	return err
}

// finding reports a log that stays behind, a slot that does not advance, and a base that has failed.
func (r logRow) finding() (f health.Finding, found bool) {
	f = health.Finding{Code: codeFailing, Severity: health.SeverityFailure, Subject: "the WAL of Patroni"}
	switch s := r.proved(); {
	case !r.isShared():
	case !s.BehindSince.IsZero() && r.Now.Sub(s.BehindSince) >= logPatience:
		f.Summary, f.Evidence = "the continuous backup of Patroni is behind", s.Problem
		f.Fix = "fix the cause; the WAL then catches up by itself"
	case s.Current && s.SlotProblem != "":
		f.Summary, f.Evidence = "Patroni retains WAL that the bucket has", s.SlotProblem
		f.Fix = "fix the cause; the daemon tries again every two seconds"
	case s.Current && s.BaseProblem != "":
		f.Summary, f.Evidence = "the WAL of Patroni has no new base backup, so its replay grows", s.BaseProblem
		f.Fix = "fix the cause; the base backup is tried again within five minutes"
	}
	return f, f.Summary != ""
}
