// This file limits each role's share of the fenced connections, so that a busy role cannot starve the others.

package store

import (
	"context"
	"fmt"
	"sync"

	"github.com/forgeyard/forgeyard/fsm"
)

// shares divides the database connections among the roles. The scheduler may use any connection, and a third of them are
// reserved for it. The other roles share the remaining two thirds, with a limit for each role so that none can take them all.
type shares struct {
	others  chan struct{}
	perRole int

	mu    sync.Mutex
	roles map[fsm.Role]chan struct{}
}

func newShares(connections int) *shares {
	others := connections - connections/3
	return &shares{others: make(chan struct{}, others), perRole: max(1, others-1), roles: map[fsm.Role]chan struct{}{}}
}

func (s *shares) of(role fsm.Role) chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.roles[role] == nil {
		s.roles[role] = make(chan struct{}, s.perRole)
	}
	return s.roles[role]
}

// take waits until the role may use one more connection.
func (s *shares) take(ctx context.Context, role fsm.Role) (release func(), err error) {
	if role == fsm.SchedulerLeader {
		return func() {}, nil
	}
	own := s.of(role)
	select {
	case own <- struct{}{}:
		select {
		case s.others <- struct{}{}:
			return func() { <-s.others; <-own }, nil
		case <-ctx.Done():
			<-own
		}
	case <-ctx.Done():
	}
	return nil, &notSent{fmt.Errorf("all connections that %s may use are busy: %w", role, ctx.Err())}
}
