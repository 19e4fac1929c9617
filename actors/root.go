// This file contains the two top supervisors: the root, whose failure exits the process, and its only child, named
// "coordination", which supervises all other actors.

package actors

import (
	"fmt"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/trace"
)

// root is the top actor. It keeps its only child, the supervisor named "coordination", running, and never stops by
// itself.
type root struct {
	sys     *System
	rec     *record
	crashes failures
}

func (r *root) Receive(c actor.Context) {
	switch m := c.Message().(type) {
	case *actor.Started:
		r.crashes.budget = r.sys.cfg.Budget
		r.rec = &record{path: pathCoordination, parent: pathRoot, kind: model.KindCoordination}
		props := r.sys.props(r.rec, func() actor.Actor { return &coordination{sys: r.sys, rec: r.rec} })
		if _, err := c.SpawnNamed(props, pathCoordination); err != nil {
			panic(fmt.Errorf("spawn the coordination supervisor: %w", err))
		}
	default:
		r.sys.ignored(r.rec, m)
	}
}

// HandleFailure restarts the root's only child, which supervises all other actors, as long as the restart budget
// allows. After that this node can no longer control its roles, so the process exits.
func (r *root) HandleFailure(_ *actor.ActorSystem, sup actor.Supervisor, child *actor.PID, _ *actor.RestartStatistics, reason, _ any) {
	switch {
	case r.sys.stopping.Load():
		sup.StopChildren(child) // Stop the child instead of restarting it, because the actor system is shutting down.
	case r.crashes.add(r.sys.cfg.Now()):
		r.rec.failed(reason, true)
		sup.RestartChildren(child)
	default:
		r.sys.die(fmt.Sprintf("the coordination supervisor failed more than %d times in %s: %v",
			r.crashes.budget.Restarts, r.crashes.budget.Window, reason))
	}
}

// die exits the process because the root cannot continue. Later failures are ignored.
func (s *System) die(reason string) {
	s.exitOnce.Do(func() {
		s.log.Error("the root supervisor died; this process exits and another node takes its roles", "reason", reason)
		s.trace(trace.Exit, 0, 0, reason)
		s.cfg.Exit(ExitRootDied, reason)
	})
}

// coordination is the supervisor directly below the root. It keeps the watcher, the leader supervisor and one
// supervisor for each role running.
type coordination struct {
	sys      *System
	rec      *record
	children []*childSpec
}

// childSpec describes a child actor that its supervisor, the actor named "coordination", keeps running.
type childSpec struct {
	rec     *record
	state   *roleState // set only for a role supervisor
	make    func(rec *record) actor.Actor
	running bool
	due     time.Time // the child is not spawned before this time
	crashes failures
}

func (k *coordination) Receive(c actor.Context) {
	switch m := c.Message().(type) {
	case *actor.Started:
		k.children = k.childSpecs()
		k.spawnDue(c)
	case *tick:
		k.spawnDue(c)
	case *actor.Terminated:
		if s := k.find(m.Who); s != nil {
			s.running = false
		}
	default:
		k.sys.ignored(k.rec, m)
	}
}

// childSpecs lists the children in the order they start; they stop in reverse, so
// the watcher, which is last, stops first.
func (k *coordination) childSpecs() []*childSpec {
	var list []*childSpec
	add := func(path string, kind model.ActorKind, rs *roleState, make func(*record) actor.Actor) {
		rec := &record{path: path, parent: pathCoordination, kind: kind}
		if rs != nil {
			rec.role = rs.spec.Role
		}
		list = append(list, &childSpec{rec: rec, state: rs, make: make, crashes: failures{budget: k.sys.cfg.Budget}})
	}
	for _, service := range k.sys.services {
		add(servicePath(service.Name), model.KindService, nil, func(rec *record) actor.Actor { return newServiceActor(k.sys, rec, service) })
	}
	for _, rs := range k.sys.roles {
		add(rolePath(rs.spec.Role), model.KindRoleSupervisor, rs, func(rec *record) actor.Actor {
			return &roleSupervisor{sys: k.sys, rec: rec, state: rs}
		})
	}
	if k.sys.cfg.Reconciler != nil {
		add(pathReconciler, model.KindReconciler, nil, func(rec *record) actor.Actor { return newReconciler(k.sys, rec) })
	}
	add(pathLeader, model.KindLeaderSupervisor, nil, func(rec *record) actor.Actor {
		return &leaderSupervisor{sys: k.sys, rec: rec}
	})
	add(pathWatcher, model.KindWatcher, nil, func(rec *record) actor.Actor { return &watcher{sys: k.sys, rec: rec} })
	return list
}

func (k *coordination) spawnDue(c actor.Context) {
	for _, s := range k.children {
		if s.running || k.sys.cfg.Now().Before(s.due) {
			continue
		}
		// Each spawn needs a new record, because the old one was removed from the registry when its actor stopped.
		s.rec = s.rec.successor()
		rec := s.rec
		if _, err := c.SpawnNamed(k.sys.props(rec, func() actor.Actor { return s.make(rec) }), rec.path); err != nil {
			panic(fmt.Errorf("spawn %s: %w", rec.path, err))
		}
		s.running = true
	}
}

func (k *coordination) find(pid *actor.PID) *childSpec {
	for _, s := range k.children {
		if processID(s.rec.path) == pid.GetId() {
			return s
		}
	}
	return nil
}

// HandleFailure restarts a child actor until its restart budget is used up. What happens after that depends on the child. A role
// supervisor gives up its role and stays stopped for Config.Budget.Window, while the other roles continue. The reconciler and background
// services only pause. A failure of the view watcher or the leader supervisor is escalated, because every role depends on them.
func (k *coordination) HandleFailure(_ *actor.ActorSystem, sup actor.Supervisor, child *actor.PID, _ *actor.RestartStatistics, reason, message any) {
	s := k.find(child)
	if s != nil && s.rec.kind == model.KindService {
		s.rec.extendStreak(k.sys.cfg.Now())
	}
	switch {
	case s == nil || k.rec.isLeaving():
		sup.StopChildren(child) // Do not restart a child that is unknown, or that failed while this supervisor is stopping. A restart would undo the stop.
	case s.crashes.add(k.sys.cfg.Now()):
		s.rec.failed(reason, true)
		sup.RestartChildren(child)
	case s.rec.kind == model.KindReconciler || s.rec.kind == model.KindService:
		k.suspend(s)
		sup.StopChildren(child)
	case s.state != nil:
		k.suspend(s)
		if want := s.state.wanted(k.sys.cfg.Trees); want != 0 {
			k.sys.report(s.state.spec.Role, want, cluster.TreeFailed, CodeBudgetSpent,
				fmt.Sprintf("the role's supervisor failed more than %d times in %s: %v", s.crashes.budget.Restarts, s.crashes.budget.Window, reason))
		}
		sup.StopChildren(child)
	default:
		sup.EscalateFailure(reason, message)
	}
}

// suspend keeps a child actor stopped for Config.Budget.Window, and resets its count of restarts.
func (k *coordination) suspend(s *childSpec) {
	s.crashes.reset()
	s.due = k.sys.cfg.Now().Add(s.crashes.budget.Window)
}
