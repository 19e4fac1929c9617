// This file contains the actor that assigns roles while this node is the Raft leader, and the supervisor that starts
// and stops it.

package actors

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// leaderState holds this process's current leadership, of which there is at most one. It is kept outside the leader
// supervisor, so that it survives that actor's restarts.
type leaderState struct {
	mu         sync.Mutex
	leadership *leadership // leadership is the current period of leading. It stays non-nil until the leader actor and its goroutine have both stopped.
}

func (s *leaderState) current() *leadership {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leadership
}

func (s *leaderState) set(l *leadership) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leadership = l
}

// leaderSupervisor runs a leader actor while this node leads.
//
//	this node leads term t and has no leader actor   spawn leader/t
//	it leads another term, or does not lead          stop the actor, and spawn the next one only after it has stopped
//
// A leader actor that crashes is spawned again in the same term. When the restart budget is exhausted, this node
// transfers leadership to another voter, if there is one, and starts no leader actor for Config.Budget.Window.
type leaderSupervisor struct {
	sys     *System
	rec     *record
	child   *actor.PID // set until the child's Terminated message arrives
	crashes failures
	pause   time.Time // no leader actor is spawned before this time
}

func (v *leaderSupervisor) Receive(c actor.Context) {
	switch m := c.Message().(type) {
	case *actor.Started:
		v.crashes.budget = v.sys.cfg.Budget
		v.converge(c)
	case *tick:
		v.converge(c)
		if v.child != nil {
			c.Send(v.child, m)
		}
	case *actor.Terminated:
		v.child = nil
		if !v.rec.isLeaving() { // Spawning a child while stopping would block the stop forever.
			v.converge(c)
		}
	default:
		v.sys.ignored(v.rec, m)
	}
}

func (v *leaderSupervisor) converge(c actor.Context) {
	leadership, leads := v.sys.cfg.Backend.Leadership()
	switch l := v.sys.leader.current(); {
	case l != nil && (!leads || l.term != leadership.Term):
		if v.child != nil {
			c.Stop(v.child)
		}
	case l == nil && leads && v.child == nil && !v.sys.cfg.Now().Before(v.pause) && !v.sys.stopping.Load():
		v.spawn(c, leadership.Term)
	}
}

func (v *leaderSupervisor) spawn(c actor.Context, term uint64) {
	l := newLeadership(v.sys, term)
	v.sys.leader.set(l)
	pid, err := c.SpawnNamed(v.sys.props(l.rec, func() actor.Actor { return &leaderActor{leadership: l} }), strconv.FormatUint(term, 10))
	if err != nil {
		l.tasks.done()
		panic(fmt.Errorf("spawn the coordination leader: %w", err))
	}
	v.child = pid
}

// HandleFailure stops the leader actor after it has failed. The supervisor spawns a replacement when it receives the Terminated message.
func (v *leaderSupervisor) HandleFailure(_ *actor.ActorSystem, sup actor.Supervisor, child *actor.PID, _ *actor.RestartStatistics, reason, _ any) {
	now := v.sys.cfg.Now()
	again := v.crashes.add(now)
	v.rec.failed(reason, again)
	if !again {
		v.crashes.reset()
		v.pause = now.Add(v.crashes.budget.Window)
		v.sys.stepDown(fmt.Sprintf("the coordination leader failed more than %d times in %s: %v",
			v.crashes.budget.Restarts, v.crashes.budget.Window, reason))
	}
	sup.StopChildren(child)
}

// stepDown transfers leadership to another voter in the background. If there is no other voter, this node keeps
// leading.
func (s *System) stepDown(reason string) {
	s.log.Error("this node is asked to hand over its leadership", "reason", reason)
	s.work.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), cluster.DefaultRequestTimeout)
		defer cancel()
		if err := s.cfg.Backend.StepDown(ctx, reason); err != nil {
			s.log.Error("leadership could not be handed over", "error", err)
		}
	})
}

// leaderActor is the actor of one leadership. A separate goroutine makes the proposals, and the actor's messages only
// wake that goroutine.
type leaderActor struct{ leadership *leadership }

func (a *leaderActor) Receive(c actor.Context) {
	l := a.leadership
	switch m := c.Message().(type) {
	case *actor.Started:
		l.tasks.start(l.run)
	case *tick:
		select {
		case l.wake <- struct{}{}:
		default: // A wake-up is already pending.
		}
	case *failed:
		panic(m.err)
	default:
		l.sys.ignored(l.rec, m)
	}
}

// leadership holds the state of one Raft term in which this node is the leader, including the goroutine that assigns roles.
type leadership struct {
	sys    *System
	term   uint64
	rec    *record
	tasks  *waitGroup
	wake   chan struct{}
	retry  backoff.Pause   // the backoff after failed proposals; only leaderLoop uses it
	ctx    context.Context // cancelled when the actor stops
	cancel context.CancelFunc
}

func newLeadership(s *System, term uint64) *leadership {
	l := &leadership{sys: s, term: term, wake: make(chan struct{}, 1)}
	l.retry = backoff.Pause{First: min(proposalBackoff, s.cfg.Tick), Limit: proposalBackoffMax}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.tasks = newWaitGroup(&s.work, l.ended)
	l.rec = &record{path: l.path(), parent: pathLeader, kind: model.KindLeader, onStopping: l.cancel, onStopped: l.tasks.done}
	return l
}

func (l *leadership) path() string { return pathLeader + "/" + strconv.FormatUint(l.term, 10) }

func (l *leadership) ended() {
	l.cancel()
	l.sys.leader.set(nil)
	l.sys.send(pathLeader, &tick{})
}

func (l *leadership) run() {
	err := tasks.Protect(l.leaderLoop)
	var p *tasks.Panic
	if errors.As(err, &p) {
		l.sys.log.Error("coordination leader panicked", "term", l.term, "reason", p.Value, "stack", string(p.Stack))
		l.sys.send(l.path(), &failed{err})
	}
}
