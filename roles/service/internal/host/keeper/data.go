// Restricting what an environment may run in order to protect its data: the home check, a swap, a hand-over and a backup.

package keeper

import (
	"cmp"
	"errors"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

var errVolumesChange = errors.New("it was stopped for a restore or a move")

// followData takes over the part of an order that concerns the data. On a host that must not run the service it removes the
// decision from the order.
func (e *environment) followData(o *wire.Order, cluster string) {
	e.home.follow(o.Home, cluster)
	e.handover.follow(o)
	if e.home.barred() != "" {
		o.Live, o.Dormant = wire.Decision{}, nil
		e.decision.reset()
	}
}

// advanceData decides what may run, so it comes before the parts of a pass that read the intent.
func (e *environment) advanceData() {
	why := cmp.Or(e.home.barred(), e.handover.doubt(e.Stamp.Generation))
	if why != "" && e.rollout.canRevert() && e.rollout.ordered.Restore == nil {
		e.rollout.failBlamelessly(why)
	}
	stopped := e.processes.Len() == 0 && !e.processes.Stopping() && e.processes.WorkersOf() == ""
	idle := stopped && len(e.tasks.Revisions()) == 0 && e.rollout.before == nil
	e.swap.advance(e.order != nil, idle && e.loop.Jobs() == 0) // a cancelled `load` may still be running
	e.handover.advance(e.decision.Base, idle)
	e.backups.advance(e.rollout.applying() || e.decision.converging() || e.decision.watch != nil, e.tasks.MayWrite(), stopped)
	if e.swap.halts() || e.handover.halts() || e.home.halts() {
		e.tasks.StopAll(errVolumesChange)
	}
}

// restrict removes from an intent what must not run on the volumes that are in place.
func (e *environment) restrict(in intent) intent {
	switch {
	case e.swap.action == swapTry:
		return intent{candidate: in.candidate, applying: in.applying, staged: in.staged, recent: in.recent, traffic: true, closed: true}
	case e.swap.halts(), e.handover.halts(), e.home.halts(), e.backups.halts():
		return intent{recent: in.recent, booting: in.booting}
	}
	return in
}

// commandInstance returns the instance with which commands may start now, or nil. stopped says that the environment is stopped.
func (e *environment) commandInstance() (i *wire.Instance, stopped bool) {
	if e.swap.action != swapNothing || e.handover.halts() || e.home.halts() || e.backups.halts() {
		return nil, false
	}
	return cmp.Or(e.decision.Base, e.order.Dormant), e.decision.Base == nil
}

func (e *environment) reportData(r *wire.Report) {
	r.Problem = cmp.Or(r.Problem, e.swap.problem)
	e.home.report(r, e.Cluster)
	e.handover.report(r)
	e.backups.report(r, e.decision.Base)
}

// dismiss tells each environment whether the fleet refuses this host's certificate as revoked.
func (es *environments) dismiss(dismissed bool) {
	for _, e := range es.all() {
		e.loop.Post(func() {
			if dismissed && !e.home.dismissed && e.home.record.Here {
				e.log.Warn("the fleet has revoked this host's certificate, so another host may be the home; the service stops, and its volumes stay")
			}
			e.home.dismissed = dismissed
		})
	}
}
