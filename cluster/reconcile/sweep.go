// This file implements a sweep, which is one run of all consistency checks. It reads the state, runs the checks, confirms the findings and stores the
// report.

package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
)

// Coordination is the subset of cluster.Backend that a Reconciler uses.
type Coordination interface {
	View() cluster.View
	Leadership() (cluster.Leadership, bool)
	LinearizableView(ctx context.Context) (cluster.View, error)
}

// Database reads the coordination state that PostgreSQL holds. Package roles/store implements it.
type Database interface {
	CoordinationFacts(ctx context.Context) (Facts, error)
}

// errNoDatabase is the reason that is reported for skipping the database checks when Config.Database is nil.
var errNoDatabase = errors.New("none is configured")

// Config holds a Reconciler's dependencies.
type Config struct {
	Coordination Coordination
	Database     Database     // if nil, only the checks that need no database run
	Logger       *slog.Logger // if nil, nothing is logged
	Now          func() time.Time
}

// Reconciler runs the consistency checks in one process. It is safe for concurrent use.
type Reconciler struct {
	cfg  Config
	turn sync.Mutex // ensures that only one sweep runs at a time
	last atomic.Pointer[Report]
}

// New makes a Reconciler.
func New(cfg Config) *Reconciler {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return &Reconciler{cfg: cfg}
}

// Last returns the newest report, or false before the first sweep.
func (r *Reconciler) Last() (Report, bool) {
	if p := r.last.Load(); p != nil {
		return *p, true
	}
	return Report{}, false
}

// Sweep runs every check once under this node's leadership. It returns NotLeader if the node no longer leads. If the
// database does not respond, its checks are skipped without an error.
func (r *Reconciler) Sweep(ctx context.Context) (Report, error) {
	r.turn.Lock()
	defer r.turn.Unlock()
	leadership, leads := r.cfg.Coordination.Leadership()
	if !leads {
		return Report{}, cluster.ErrNotLeader
	}
	facts, unread := r.facts(ctx)
	check := func(v cluster.View) []Finding {
		found := checkView(v.View)
		if unread == nil {
			found = append(found, checkDatabase(v.View, facts)...)
		}
		return found
	}
	found := check(r.cfg.Coordination.View())
	if len(found) > 0 {
		// The mismatches may only mean that the cached view is stale, so check again with a linearizable view.
		// That costs a round trip, which is why the first check uses the cached view.
		v, err := r.cfg.Coordination.LinearizableView(ctx)
		if err != nil {
			return Report{}, fmt.Errorf("reread the Raft state to confirm that it differs from the database: %w", err)
		}
		found = check(v)
	}
	report := Report{At: r.cfg.Now(), Term: leadership.Term, Findings: append([]Finding{}, found...)}
	if unread != nil {
		report.Skipped = unread.Error()
	}
	r.keep(&report)
	return report, nil
}

func (r *Reconciler) facts(ctx context.Context) (Facts, error) {
	if r.cfg.Database == nil {
		return Facts{}, errNoDatabase
	}
	return r.cfg.Database.CoordinationFacts(ctx)
}

// keep stores the report. A finding that was also in the previous report keeps its start time and
// counts as confirmed. Newly confirmed and resolved findings are logged.
func (r *Reconciler) keep(report *Report) {
	before, _ := r.Last()
	same := func(list []Finding, f Finding) int {
		return slices.IndexFunc(list, func(x Finding) bool { return x.Check == f.Check && x.Subject == f.Subject && x.Code == f.Code })
	}
	for i := range report.Findings {
		f := &report.Findings[i]
		f.Since = report.At
		if j := same(before.Findings, *f); j >= 0 {
			f.Since, f.Confirmed = before.Findings[j].Since, true
			if !before.Findings[j].Confirmed {
				r.cfg.Logger.Warn("a consistency check of the coordination state found a problem",
					"check", f.Check, "subject", f.Subject, "code", f.Code, "finding", f.Message)
			}
		}
	}
	for _, f := range before.Findings {
		if f.Confirmed && same(report.Findings, f) < 0 && (report.Skipped == "" || f.Check == RoleOwner || f.Check == Exclusive) {
			r.cfg.Logger.Info("the coordination state is consistent again", "check", f.Check, "subject", f.Subject, "code", f.Code)
		}
	}
	r.last.Store(report)
}
