// This test covers disconnects that happen while the database is unavailable.

package runner_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
)

// flakyDatabase is a database that the test can make unavailable.
type flakyDatabase struct {
	gateway.Database
	away   atomic.Bool
	missed atomic.Int64
}

func (p *flakyDatabase) Batch(ctx context.Context, fill func(*pgx.Batch)) error {
	if p.away.Load() {
		p.missed.Add(1)
		return errors.New("the database is away")
	}
	return p.Database.Batch(ctx, fill)
}

// An agent that disconnects during a database outage still looks connected, and would be given leases. The daemon must record the disconnect
// after the outage, unless the agent has reconnected. It must do so even if it has no other agents, or if a Hello has failed meanwhile.
func TestDisconnectIsRecordedAfterADatabaseOutage(t *testing.T) {
	p := newPlane(t)
	db := &flakyDatabase{Database: p.store}
	p.daemonOver("d1", db)
	p.daemon("d2")
	linked := func(agent string) bool {
		return one[bool](p, `SELECT link IS NOT NULL FROM forge.agents WHERE id = $1`, agent)
	}
	gone := p.agent("gone", t.TempDir(), newGate(), "d1")
	dir := t.TempDir()
	back := p.agent("back", dir, newGate(), "d1")

	db.away.Store(true)
	gone.stop()
	back.stop()
	require.Eventually(t, func() bool { return db.missed.Load() >= 3 }, soon, time.Millisecond, "both ends were missed, and one was tried again")
	require.True(t, linked("gone"))
	hello, err := p.net.Dialer("gone").Dial(t.Context(), "d1") // The daemon refuses this Hello, and the agent never reconnects.
	require.NoError(t, err)
	require.NoError(t, hello.Send(t.Context(), runner.Message{Hello: &runner.Hello{Protocol: runner.ProtocolVersion, Session: "next", Slots: 1}}))
	_, err = hello.Receive(t.Context())
	require.Error(t, err)
	p.agent("back", dir, newGate(), "d2")

	db.away.Store(false)
	require.Eventually(t, func() bool { return !linked("gone") }, soon, time.Millisecond)
	require.True(t, linked("back"), "over its newer link")
}
