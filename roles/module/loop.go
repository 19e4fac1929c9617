// The loop that built-in roles use: it runs a step when woken, and polls in case a wake-up is lost.

package module

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
)

// A Step does one bounded piece of a role's work and returns when the next one is due at the latest; 0 means at once.
// It passes the guard to Store.Fenced for every write. ctx ends when this daemon loses the role.
type Step func(ctx context.Context, guard cluster.RoleGuard) (next time.Duration, err error)

// A Wake runs a loop's step early. Its method Notify() never blocks, and many calls cause one step.
type Wake = loop.Wake

// NewWake makes a Wake with no wake-up pending.
func NewWake() *Wake { return loop.NewWake() }

// Loop repeats step while the role's guard is active; wake may be nil. A failed step is retried after a second. Five
// failures in a row end the loop, and a failure after five seconds without PostgreSQL gives the role up.
func (h Host) Loop(name string, wake *Wake, step Step) actors.Loop {
	return loop.Config{Name: name, Step: loop.Step(step), Wake: wake, Retry: time.Second, Writable: h.Store.Writable, Logger: h.Logger}.Loop()
}
