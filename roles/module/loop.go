// This file gives modules the loop that the built-in roles use. It runs a step when it is woken, and also polls in case
// a wake-up is lost.

package module

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
)

// A Step does a limited amount of a role's work, and returns the longest time to wait before the next step. 0 means
// that the next step runs immediately. A step must make every write through Store.Fenced, which checks with the guard
// that this daemon still owns the role. Its context is cancelled when this daemon loses the role.
type Step func(ctx context.Context, guard cluster.RoleGuard) (next time.Duration, err error)

// A Wake makes a loop run its next step early. Its Notify method never blocks, and several calls may result in a single
// step.
type Wake = loop.Wake

// NewWake returns a Wake with no wake-up pending.
func NewWake() *Wake { return loop.NewWake() }

// Loop returns a loop that repeats step while the role's guard is active. The wake may be nil.
//
// A failed step is retried after a second. After five consecutive failures the loop returns, and its supervisor
// restarts it. If a step fails after PostgreSQL has been unavailable for five seconds, the role is released.
func (h Host) Loop(name string, wake *Wake, step Step) actors.Loop {
	return loop.Config{Name: name, Step: loop.Step(step), Wake: wake, Retry: time.Second, Writable: h.Store.Writable, Logger: h.Logger}.Loop()
}
