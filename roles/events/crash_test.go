// This file tests that a cursor survives a crash of PostgreSQL, after which transaction ids that never reached the disk are reused.

package events_test

import (
	"context"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// After a crash, PostgreSQL may reuse recent transaction ids. An event cursor must never advance past
// such an id, or the reader would skip the event that later gets it.
func TestEventCursorStaysValidAfterADatabaseCrash(t *testing.T) {
	sample.Long(t)
	p := planeOn(t, privateDatabase(t))
	at, err := events.Floor(t.Context(), p.store)
	require.NoError(t, err)
	for n := range 10 { // repeat, because the server may happen to flush its log just before the crash
		var before uint64
		for range 20 {
			before = p.wasteID()
		}
		at = p.reads(at, "").Next
		head, err := events.Head(t.Context(), p.store)
		require.NoError(t, err)
		p.crash()
		p.write("", n)
		p.reads(head, "", n)
		page := p.reads(at, "", n)
		if at = page.Next; page.Events[0].Cursor.XID <= before {
			return
		}
	}
	t.Fatal("no transaction id was given out twice")
}

// privateDatabase returns a database on a PostgreSQL server of its own, which the test may crash.
func privateDatabase(t *testing.T) *pgtest.Database {
	t.Helper()
	dir, err := os.MkdirTemp("/tmp", "fypg") // short enough for a socket's name
	require.NoError(t, err)
	srv, err := postgres.Start(t.Context(), postgres.Options{Dir: dir, Remove: true, Extra: []string{"synchronous_commit=on", "wal_writer_delay=10s"}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, srv.Stop(context.Background())) })
	const name = "forgeyard"
	require.NoError(t, srv.Bootstrap(t.Context(), name))
	return &pgtest.Database{Owner: srv.DSN("forgeyard_owner", name), App: srv.DSN("forgeyard_app", name), Super: srv.DSN(postgres.Superuser, name)}
}

// wasteID uses up a transaction ID by rolling a transaction back, as a rejected write does. It returns the ID.
func (p *plane) wasteID() (xid uint64) {
	p.Helper()
	tx, err := p.super.Begin(p.Context())
	require.NoError(p, err)
	require.NoError(p, tx.QueryRow(p.Context(), `SELECT pg_current_xact_id()::text::bigint`).Scan(&xid))
	require.NoError(p, tx.Rollback(p.Context()))
	return xid
}

// crash kills one PostgreSQL backend process. The server then terminates all other backends and runs crash recovery.
func (p *plane) crash() {
	p.Helper()
	witness := p.session()
	require.NoError(p, syscall.Kill(int(p.super.PgConn().PID()), syscall.SIGKILL))
	require.Eventually(p, func() bool {
		return p.super.Ping(p.Context()) != nil && witness.Ping(p.Context()) != nil
	}, soon, 10*time.Millisecond)
	require.Eventually(p, func() bool {
		c, err := pgx.Connect(p.Context(), p.db.Super)
		return err == nil && c.Close(p.Context()) == nil
	}, soon, 10*time.Millisecond)
	p.connect()
}
