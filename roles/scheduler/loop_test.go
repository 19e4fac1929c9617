// This file tests that a node gives up the scheduler role when it cannot reach PostgreSQL, even though its epoch is still valid.

package scheduler

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
)

// The scheduler must give up its role if PostgreSQL stays unreachable. A failed connection attempt writes
// nothing, so by itself it does not revoke the scheduler's epoch. If PostgreSQL is reachable but rejects
// a statement, the scheduler must keep its role, because any other node would get the same error.
func TestSchedulerGivesUpItsRoleIfPostgresStaysUnreachable(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*plane)
		stuck bool
	}{
		"a statement is refused": {func(p *plane) { p.exec(`REVOKE SELECT ON forge.jobs FROM PUBLIC, forgeyard_app`) }, false},
		"no session is taken": {func(p *plane) {
			p.database.Refuse(p)
			// Wait for the outage to be detected without running a scheduler query. A write that lost its
			// connection would itself revoke the scheduler's epoch.
			require.Eventually(p, func() bool { ok, since := p.store.Writable(); return !ok && since > loop.Outage }, soon, 10*time.Millisecond)
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newPlane(t, Config{Tick: 200 * time.Millisecond})
			g := p.lead()
			c.fault(p)
			ended := make(chan error, 1)
			loops := p.Spec().Loops
			upkeep := loops[slices.IndexFunc(loops, func(l actors.Loop) bool { return l.Name == "upkeep" })]
			go func() { ended <- upkeep.Run(g.Context(), g) }()
			var err error
			select {
			case err = <-ended:
			case <-time.After(soon):
			}
			require.ErrorContains(t, err, "upkeep: ")
			if c.stuck {
				require.ErrorContains(t, err, "PostgreSQL could not be written to for")
			} else {
				require.NotContains(t, err.Error(), "could not be written")
			}
			require.Equal(t, cluster.GuardActive, g.State(), "nothing was wrong with the epoch")
		})
	}
}
