// This file contains the role supervisor. It runs at most one instance of its role, and starts the next only after the
// previous one has stopped.

package actors

import (
	"fmt"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// These error codes say why the actor system has given up a role.
const (
	CodeBudgetSpent  = "FY-ROLE-010" // the restart budget of the role or of a loop is exhausted
	CodeNotActive    = "FY-ROLE-011" // the role's Raise or Reconcile function kept failing for too long
	CodeNodeStopping = "FY-ROLE-012" // the node is stopping
	CodeStuck        = "FY-ROLE-015" // a loop cannot make progress on this node
)

// instanceEnded tells the supervisor that an instance and all of its loops have stopped.
type instanceEnded struct{ epoch fsm.Epoch }

// roleSupervisor starts and stops the role's instance to match what cluster.Service.Desired returns. State that must
// survive its restart is in roleState.
type roleSupervisor struct {
	sys   *System
	rec   *record
	state *roleState
	child *actor.PID // set until the child's Terminated message arrives
}

func (r *roleSupervisor) Receive(c actor.Context) {
	switch m := c.Message().(type) {
	case *actor.Started, *spawn, *poison, *instanceEnded:
		r.converge(c)
	case *actor.Terminated:
		r.child = nil
		if !r.rec.isLeaving() { // Spawning a child while stopping would block the stop forever.
			r.converge(c)
		}
	default:
		r.sys.ignored(r.rec, m)
	}
}

func (r *roleSupervisor) converge(c actor.Context) {
	want := r.state.wanted(r.sys.cfg.Trees)
	switch step, t := r.state.decide(want); step {
	case stepPoison:
		t.poison()
	case stepSpawn:
		if r.child != nil {
			return // The next step is decided when the child's Terminated message arrives.
		}
		r.spawn(c, want)
	}
}

func (r *roleSupervisor) spawn(c actor.Context, epoch fsm.Epoch) {
	t := r.state.take(func() *roleInstance { return newRoleInstance(r.sys, r.state, epoch) })
	if t == nil {
		return
	}
	pid, err := c.SpawnNamed(r.sys.props(t.rec, func() actor.Actor { return &roleActor{instance: t} }), fmt.Sprint(epoch))
	if err != nil {
		t.giveUp(CodeNotActive, fmt.Sprintf("the role actor could not be spawned: %v", err))
		t.tasks.done()
		return
	}
	r.child = pid
}

// HandleFailure stops a role actor that has panicked; it is never restarted in place. Its guard is revoked, and a new
// role instance starts under the next epoch. Once the restart budget is exhausted, this node gives up the role instead.
func (r *roleSupervisor) HandleFailure(_ *actor.ActorSystem, sup actor.Supervisor, child *actor.PID, _ *actor.RestartStatistics, reason, _ any) {
	if t := r.state.crashed(child); t != nil {
		again := r.state.failed(r.sys.cfg.Now(), r.sys.cfg.Budget)
		r.rec.failed(reason, again)
		if again {
			t.abandon(fmt.Errorf("the role actor panicked: %v", reason))
		} else {
			t.giveUp(CodeBudgetSpent, fmt.Sprintf("the role actor panicked more than %d times in %s: %v",
				r.sys.cfg.Budget.Restarts, r.sys.cfg.Budget.Window, reason))
		}
	}
	sup.StopChildren(child)
}

// report passes a lifecycle event of a role instance to cluster.Service.
func (s *System) report(role fsm.Role, epoch fsm.Epoch, ev cluster.TreeEvent, code, reason string) {
	s.cfg.Trees.Report(role, epoch, ev, code, reason)
}
