// This file derives which environments take no writes, because an undo or a restore is about to replace their data.
// Nothing else records that, so they open again however that work ends.

package record

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// ByUndo is recorded as the requester of a stop that lasts, because an undo has left no version that may start.
const ByUndo = "undo"

// StopMargin is added to the time that a service's own settings allow for stopping or starting it.
const StopMargin = 2 * time.Minute

// Closure says how an undo or a restore has closed one environment.
type Closure struct {
	By     string // the environment that is undone or restored
	IsUndo bool
	Pages  bool   // whether reads are refused too
	Stops  bool   // whether the switch is due, so that the environment must stop
	Check  string // see model.UndoProgress.Checks
}

// closer is an unfinished undo or restore that closes environments.
type closer struct {
	Environment          string
	Closes               []string
	IsUndo               bool
	Phase                string
	CloseFirst, Released bool
	Checks               map[string]string
}

const closersSQL = `
SELECT e.name, e.undo->'closes', true, e.undo->'progress'->>'phase', e.undo ? 'close_first', e.undo ? 'released',
       coalesce(e.undo->'progress'->'checks', '{}')
  FROM forge.environments e WHERE e.undo ? 'closes' AND ` + UndoSQL + ` IS NOT NULL
UNION ALL
SELECT environment, restore->'closes', false, coalesce(progress->>'phase', ''), false, false, '{}'
  FROM forge.rollouts WHERE finished_at IS NULL AND restore ? 'closes'`

// ClosedSQL selects the names of the environments that an unfinished undo or restore closes.
const ClosedSQL = `SELECT jsonb_array_elements_text(closes) FROM (` + closersSQL + `) c(name, closes)
 WHERE jsonb_typeof(closes) = 'array'`

// closureOf returns nil if c leaves the environment open. An undo or a restore stops its own environment itself.
func (c closer) closureOf(name string) *Closure {
	phase, isOwn := model.UndoPhase(c.Phase), name == c.Environment
	switch {
	case !slices.Contains(c.Closes, name):
		return nil
	case !c.IsUndo:
		return &Closure{By: c.Environment, Stops: !isOwn && model.Phase(c.Phase) == model.Hold}
	case phase == model.UndoResuming, isOwn && (phase == model.UndoStarting || phase == model.UndoStuck):
		return nil
	case isOwn:
		return &Closure{By: name, IsUndo: true}
	case c.Released:
		return nil
	}
	return &Closure{
		By: c.Environment, IsUndo: true, Pages: c.CloseFirst, Stops: phase == model.UndoStopping, Check: c.Checks[name],
	}
}

func (e *Environment) noteClosure(closers []closer) {
	for _, c := range closers {
		e.Closure = cmp.Or(e.Closure, c.closureOf(e.Name))
	}
}

// IsClosedByOther reports whether the undo or the restore of another environment has closed this one.
func (e *Environment) IsClosedByOther() bool { return e.Closure != nil && e.Closure.By != e.Name }

// RestoresOwnData reports whether a restore of the environment is unfinished. One that has followed the restore of a
// used environment waits for that, and takes no writes meanwhile. A stop would only abort it.
func (e *Environment) RestoresOwnData() bool {
	return slices.ContainsFunc(e.Open(), func(r Rollout) bool { return r.Action == model.Restore })
}

// AwaitsReturn reports whether the environment was stopped for a closure, and is to start again afterwards. A recovery
// voids that, as it does an undo.
func (e *Environment) AwaitsReturn(generation uint64) bool {
	stop := e.Live
	isForClosure := stop != nil && stop.Action == model.Stop && stop.RequestedBy == ByRestore
	return isForClosure && stop.Progress.Generation == generation && stop.Ordinal > e.Since && !e.Deleted
}

// StopForClosure returns the request, without an id, that stops the environment until its closure is over.
func (e *Environment) StopForClosure() Request {
	return Request{Environment: e.Name, Action: model.Stop, Selector: e.Live.Selector, By: ByRestore}
}

// CanCloseWrites reports whether a running environment can show its pages while it takes no writes. Otherwise it stops.
func (e *Environment) CanCloseWrites() bool { return e.Live.Revision.ServesPages() }

// readClosed loads the applications that a restore waits for. It runs no query unless a restore is about to switch.
func (s *Snapshot) readClosed(batch func(func(*pgx.Batch)) error) error {
	s.Closed = map[string]*Environment{}
	for _, e := range s.Environments {
		if r := e.Running; r == nil || r.Progress.Phase != model.Hold {
			continue
		}
		for _, name := range e.Running.StoppedUsers() {
			other, err := readEnvironments(batch, name)
			if err != nil {
				return err
			}
			if len(other.Environments) > 0 {
				s.Closed[name] = other.Environments[0]
			}
		}
	}
	return nil
}

// StoppedUsers returns the other environments that a restore stops for its switch.
func (r *Rollout) StoppedUsers() []string {
	if r.Restore == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(r.Restore.Closes), func(name string) bool { return name == r.Environment })
}

// HasAdopted reports whether a host runs what the environment's live rollout says.
func (e *Environment) HasAdopted(r wire.Report) bool {
	return r.Decision == e.LiveID && r.Serving == e.Live.Instance && !r.Switching
}

// StopTime returns how long the environment may take to stop.
func (e *Environment) StopTime() time.Duration {
	if e.Served == nil {
		return StopMargin
	}
	return 2*time.Duration(e.Served.Revision.Service.Drain) + StopMargin
}

// AwaitedExit says what must happen until nothing of an environment runs, or returns "". So many of its hosts may be
// absent.
func (s Snapshot) AwaitedExit(e *Environment, mayBeAbsent int) string {
	if e.Live == nil || e.Deleted {
		return ""
	}
	if e.Serves() {
		return e.Name + " to stop"
	}
	var absent []string
	for _, h := range s.Hosts {
		r := e.Reports[h.Name]
		exited := r.Remains == "" && (e.HasAdopted(r) || !e.Member(h) && r.Serving == "")
		switch {
		case exited || !e.Selects(h.Name):
		case !h.Present:
			absent = append(absent, h.Name)
		default:
			return fmt.Sprintf("%s of %s to exit on %s", cmp.Or(r.Remains, "the service"), e.Name, h.Name)
		}
	}
	if len(absent) > mayBeAbsent {
		return Names(absent) + " to come back and confirm the stop"
	}
	return ""
}

// AwaitedExitOfUser is like AwaitedExit for an application on another environment's data. It may have been stopped long
// before, and then its hosts have nothing to confirm.
func (s Snapshot) AwaitedExitOfUser(e *Environment, mayBeAbsent int) string {
	if e.Serves() && e.RestoresOwnData() {
		return ""
	}
	if !e.Serves() && (e.Live == nil || e.Live.RequestedBy != ByRestore) {
		s.Hosts = slices.DeleteFunc(slices.Clone(s.Hosts), func(h model.Host) bool { return e.Reports[h.Name].Idle() })
	}
	return s.AwaitedExit(e, max(mayBeAbsent, e.Settings.Rollout.Absent))
}
