// This file defines RoleSpec, with which a module describes a role without writing any actor code.

package actors

import (
	"context"
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// RoleSpec describes a role. Each instance of the role calls Raise, then Reconcile, and then runs the Loops. All of
// them run outside the actor's message handler, and receive the guard's context.
type RoleSpec struct {
	Role fsm.Role
	// Raise records the guard's epoch in the database's fence row, so that no earlier owner of the role
	// can write. It is called before the role reads anything.
	Raise func(ctx context.Context, g cluster.RoleGuard) error
	// Reconcile examines the stored state before any loop starts, and returns a one-line summary of what it found. It
	// may be nil.
	Reconcile func(ctx context.Context, g cluster.RoleGuard) (string, error)
	// Loops run while the guard is active.
	Loops []Loop
}

func (s RoleSpec) check() error {
	if !s.Role.Valid() {
		return fmt.Errorf("actors: %d is not a role number; custom roles are numbered %d to 255", s.Role, fsm.FirstCustomRole)
	}
	if s.Raise == nil {
		return fmt.Errorf("actors: role %s needs a Raise function", s.Role)
	}
	seen := map[string]bool{}
	for _, l := range s.Loops {
		if l.Name == "" || strings.Contains(l.Name, "/") || l.Run == nil || seen[l.Name] {
			return fmt.Errorf("actors: loop %q of role %s needs a Run function and a unique name without a slash", l.Name, s.Role)
		}
		seen[l.Name] = true
	}
	return nil
}

// Loop is a function that runs for as long as its role is active in this process. Run must return when ctx is
// cancelled. After an error or a panic it is restarted with backoff in the same epoch, as long as the restart budget
// allows. If it returns an error from [Stuck], the role is released immediately.
type Loop struct {
	Name string
	Run  func(ctx context.Context, g cluster.RoleGuard) error
}

// Stuck marks a loop's error as meaning that the loop cannot run on this node, which then gives up the role immediately.
// Without the mark, a loop that takes long to fail would never reach its restart limit, and the role would stay on this node.
func Stuck(err error) error { return &stuckError{err} }

type stuckError struct{ error }

func (e *stuckError) Unwrap() error { return e.error }
