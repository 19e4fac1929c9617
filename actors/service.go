// This file supervises the daemon's background services (type Service). They run on every node, regardless of roles and leadership.

package actors

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/asynkron/protoactor-go/actor"
)

// Service is work that runs on every node under its own actor, at the path services/NAME.
//
// Run must return when ctx is cancelled. If it panics or returns early, or if its actor crashes, it is restarted. Once
// the restart budget is exhausted, the next restart is delayed by Config.Budget.Window. Two calls of Run never overlap.
// State that must survive a restart has to be kept outside Run.
type Service struct {
	Name string
	Run  func(ctx context.Context) error
}

func servicePath(name string) string { return "services/" + name }

// serviceState is the part of a service's state that survives the restarts of its actor.
type serviceState struct {
	Service
	running sync.Mutex             // held during each call of Run
	latest  atomic.Pointer[record] // latest is the record of the service's most recent actor. Tree shows it while the service is paused and has no actor.
}

func newServices(list []Service) ([]*serviceState, error) {
	var states []*serviceState
	seen := map[string]bool{}
	for _, s := range list {
		if s.Name == "" || strings.Contains(s.Name, "/") || s.Run == nil || seen[s.Name] {
			return nil, fmt.Errorf("actors: service %q needs a Run function and a unique name without a slash", s.Name)
		}
		seen[s.Name] = true
		states = append(states, &serviceState{Service: s})
	}
	return states, nil
}

var errServiceReturned = errors.New("a background service exited although the daemon is still running")

// serviceActor calls Run once in a goroutine, and fails if that call returns before it is cancelled.
type serviceActor struct {
	sys     *System
	rec     *record
	service *serviceState
	ctx     context.Context // cancelled when the actor stops or is restarted
}

// serviceEnded tells the actor that Run has returned.
type serviceEnded struct {
	from *serviceActor // the actor that called Run, so that a message from before a restart can be ignored
	err  error
}

func newServiceActor(s *System, rec *record, service *serviceState) *serviceActor {
	a := &serviceActor{sys: s, rec: rec, service: service}
	service.latest.Store(rec)
	a.ctx, rec.onStopping = context.WithCancel(context.Background())
	return a
}

func (a *serviceActor) Receive(c actor.Context) {
	switch m := c.Message().(type) {
	case *actor.Started:
		a.sys.work.Go(a.run)
	case *serviceEnded:
		if m.from == a {
			panic(m.err)
		}
	default:
		a.sys.ignored(a.rec, m)
	}
}

func (a *serviceActor) run() {
	a.service.running.Lock()
	defer a.service.running.Unlock()
	if a.ctx.Err() != nil {
		return
	}
	entry := Entry{a.sys, a.rec}
	err := entry.Protect(func() error { return a.service.Run(entry.enter(a.ctx)) })
	if a.ctx.Err() != nil {
		return
	}
	if err == nil {
		err = errServiceReturned
	}
	a.sys.send(servicePath(a.service.Name), &serviceEnded{from: a, err: err})
}
