// This file contains the reconciler's actor. While this node leads, it runs the consistency checks after each change of
// leadership and periodically.

package actors

import (
	"context"
	"errors"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Reconciler runs one sweep, which is one pass of all consistency checks, under this node's current leadership.
// [reconcile.Reconciler] implements it.
type Reconciler interface {
	Sweep(ctx context.Context) (reconcile.Report, error)
}

// These constants set the timing of sweeps, which are runs of all consistency checks.
const (
	// recheck is the delay before the consistency checks run again, if their last run failed or found a problem.
	recheck = 5 * time.Second
	// sweepTimeout is how long one run of the consistency checks may take.
	sweepTimeout = 10 * time.Second
)

// reconcilerActor starts a sweep when one is due. Sweeps run in a goroutine, one at a time. A failed sweep is retried,
// and does not affect any role.
type reconcilerActor struct {
	sys *System
	rec *record

	ctx      context.Context // cancelled when the actor stops or is restarted
	term     uint64          // the Raft term in which the consistency checks last ran
	due      time.Time       // when the checks are next due, unless the Raft term changes
	sweeping bool
}

func newReconciler(s *System, rec *record) *reconcilerActor {
	a := &reconcilerActor{sys: s, rec: rec}
	a.ctx, rec.onStopping = context.WithCancel(context.Background())
	return a
}

// swept is the message that tells the actor that a run of the consistency checks has finished.
type swept struct {
	from   *reconcilerActor // from is the actor that started the checks. A restarted actor uses it to ignore its predecessor's results.
	report reconcile.Report
	err    error
}

func (a *reconcilerActor) Receive(c actor.Context) {
	switch m := c.Message().(type) {
	case *actor.Started:
		a.sweepIfDue()
	case *tick:
		a.sweepIfDue()
	case *swept:
		if m.from == a {
			a.note(m)
		}
	default:
		a.sys.ignored(a.rec, m)
	}
}

// sweepIfDue starts the consistency checks if this node has begun to lead a new term, or if their next periodic run is due.
func (a *reconcilerActor) sweepIfDue() {
	view := a.sys.cfg.Backend.View()
	leadership, leads := a.sys.cfg.Backend.Leadership()
	established := leads && view.LeaderEpoch.Term == leadership.Term && view.Leader == a.sys.self.Node && view.LeaderInc == a.sys.self.Incarnation
	now := a.sys.cfg.Now()
	if a.sweeping || !established || leadership.Term == a.term && now.Before(a.due) {
		return
	}
	a.term, a.sweeping = leadership.Term, true
	a.sys.work.Go(a.sweep)
}

func (a *reconcilerActor) sweep() {
	ctx, cancel := context.WithTimeout(a.ctx, sweepTimeout)
	defer cancel()
	out := &swept{from: a}
	out.err = tasks.Protect(func() (err error) {
		out.report, err = a.sys.cfg.Reconciler.Sweep(ctx)
		return err
	})
	a.sys.send(pathReconciler, out)
}

func (a *reconcilerActor) note(m *swept) {
	a.sweeping = false
	now := a.sys.cfg.Now()
	a.due = now.Add(recheck)
	var p *tasks.Panic
	switch {
	case errors.As(m.err, &p):
		a.sys.log.Error("cluster reconciler panicked", "reason", p.Value, "stack", string(p.Stack))
		panic(m.err)
	case m.err != nil:
		Entry{a.sys, a.rec}.Failed(m.err)
		a.sys.log.Warn("the cluster's consistency checks could not run", "term", a.term, "error", m.err)
	default:
		a.rec.endStreak()
		a.rec.scanned(now, m.report.String())
		if len(m.report.Findings) == 0 {
			a.due = now.Add(a.sys.cfg.Sweep)
		}
	}
}
