// RoleSpec: what a coordinator hands to the actor system, without a line of actor code.

package actors

import (
	"context"
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// RoleSpec describes one coordinated role. The role actor calls Raise, then
// Reconcile, then runs the Loops, all off its mailbox and all with the guard's
// context.
type RoleSpec struct {
	Role fsm.Role
	// Raise moves the database fence to the guard's epoch before anything is read.
	Raise func(ctx context.Context, g cluster.RoleGuard) error
	// Reconcile scans the authoritative state before any loop starts and
	// returns one line that says what it found. It may be nil.
	Reconcile func(ctx context.Context, g cluster.RoleGuard) (string, error)
	// Loops run while the guard is active.
	Loops []Loop
}

func (s RoleSpec) check() error {
	if !s.Role.Valid() {
		return fmt.Errorf("actors: %d is not a role number; an embedder's roles are %d to 255", s.Role, fsm.FirstCustomRole)
	}
	if s.Raise == nil {
		return fmt.Errorf("actors: role %s needs Raise", s.Role)
	}
	seen := map[string]bool{}
	for _, l := range s.Loops {
		if l.Name == "" || strings.Contains(l.Name, "/") || l.Run == nil || seen[l.Name] {
			return fmt.Errorf("actors: loop %q of role %s needs a name of its own without a slash, and Run", l.Name, s.Role)
		}
		seen[l.Name] = true
	}
	return nil
}

// Loop is one leader-owned loop. Run returns when ctx ends; an error or a panic
// restarts the loop inside the epoch after a back-off, within the budget. After an
// error of Stuck the role is given up at once.
type Loop struct {
	Name string
	Run  func(ctx context.Context, g cluster.RoleGuard) error
}

// Stuck marks a loop's error as local to this node, so the role is released at once. Otherwise a loop
// that fails slowly would never exhaust its restart budget, and the role would stay on a node that
// cannot run it.
func Stuck(err error) error { return &stuckError{err} }

type stuckError struct{ error }

func (e *stuckError) Unwrap() error { return e.error }
