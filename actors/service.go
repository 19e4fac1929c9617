// Services: supervised work that runs on every node, whoever leads.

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

// Service is work that runs on every node under an actor of its own, at the path services/NAME.
//
// Run returns when ctx ends. After a panic, an early return or a crash of its actor it is started again within the
// restart budget, and beyond the budget after a pause of one window. Two calls of Run never overlap. State that must
// survive a restart lives outside Run.
type Service struct {
	Name string
	Run  func(ctx context.Context) error
}

func servicePath(name string) string { return "services/" + name }

// serviceState outlives the actors of a service.
type serviceState struct {
	Service
	running sync.Mutex             // held while Run runs
	latest  atomic.Pointer[record] // the tree shows this one while the service pauses without an actor
}

func newServices(list []Service) ([]*serviceState, error) {
	var states []*serviceState
	seen := map[string]bool{}
	for _, s := range list {
		if s.Name == "" || strings.Contains(s.Name, "/") || s.Run == nil || seen[s.Name] {
			return nil, fmt.Errorf("actors: service %q needs a name of its own without a slash, and Run", s.Name)
		}
		seen[s.Name] = true
		states = append(states, &serviceState{Service: s})
	}
	return states, nil
}

var errServiceReturned = errors.New("the service returned while the daemon runs")

// serviceActor runs one call of Run off its mailbox, and fails when that call ends by itself.
type serviceActor struct {
	sys     *System
	rec     *record
	service *serviceState
	ctx     context.Context // ends when the actor stops or is restarted
}

// serviceEnded tells the actor that Run has returned.
type serviceEnded struct {
	from *serviceActor // a restarted actor is another one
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
