// This test covers two agent processes that use the same certificate.

package runner_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
)

// Two processes with the same certificate may both receive an offer while the agent reconnects. Only the first to
// accept it may start it.
func TestOnlyOneAgentProcessCanAcceptALease(t *testing.T) {
	t.Parallel()
	p := newPlane(t)
	p.daemon("d1")
	g := newGate()
	a := p.agent("a", t.TempDir(), g, "d1")
	// Simulate a second agent process that accepts the lease while it is being offered to the first.
	p.exec(`CREATE FUNCTION forge.rival() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.session := 'rival'; RETURN NEW; END $$`)
	p.exec(`CREATE TRIGGER rival BEFORE INSERT ON forge.leases FOR EACH ROW EXECUTE FUNCTION forge.rival()`)
	lease := p.lease("a", nil)
	require.Eventually(t, func() bool { return len(entries(t, a.dir, runner.EntryDispatch)) >= 2 }, soon, 5*time.Millisecond)
	require.Zero(t, g.starts(lease))
	require.Empty(t, entries(t, a.dir, runner.EntryStart))
	require.Equal(t, "rival", one[string](p, `SELECT session FROM forge.leases WHERE id = $1::text::uuid`, lease))
}
