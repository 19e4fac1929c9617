// This file lets a host run one drill at a time, and makes that drill give way to more important work.

package restore

import (
	"context"
	"sync"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
)

// DrillSlot is shared by all environments of a host. The zero value is ready, and it is safe for concurrent use.
type DrillSlot struct {
	turns eventloop.Locks

	mu      sync.Mutex
	holder  *slotHolder // nil while no drill runs
	blocks  int         // the number of callers of Preempt that have not finished
	blocked tasks.Skipped
}

type slotHolder struct {
	environment string
	cancel      context.CancelCauseFunc
	left        chan struct{}
}

// enter waits for the turn of an environment's drill. The drill must end when cancel is called, and call leave once its files are gone.
func (s *DrillSlot) enter(ctx context.Context, environment string, cancel context.CancelCauseFunc) (leave func(), err error) {
	unlock, err := s.turns.Lock(ctx, "")
	if err != nil {
		return nil, tasks.Skipped("the host was busy with another drill")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.blocks > 0 {
		unlock()
		return nil, s.blocked
	}
	h := &slotHolder{environment, cancel, make(chan struct{})}
	s.holder = h
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.holder = nil
		close(h.left)
		unlock()
	}, nil
}

// Preempt ends the running drill, and waits until it has freed its disk space. No drill starts until release is called.
// `what` names the work, such as "a restore".
func (s *DrillSlot) Preempt(ctx context.Context, what string) (release func()) {
	why := tasks.Skipped("it gave way to " + what)
	s.mu.Lock()
	s.blocks++
	s.blocked = why
	h := s.holder
	s.mu.Unlock()
	if h != nil {
		h.cancel(why)
		select {
		case <-h.left:
		case <-ctx.Done():
		}
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.blocks--
	}
}

// Evict ends the drill of an environment that is leaving the host. It does not wait.
func (s *DrillSlot) Evict(environment string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.holder; h != nil && h.environment == environment {
		h.cancel(tasks.Skipped("the environment has left the host"))
	}
}
