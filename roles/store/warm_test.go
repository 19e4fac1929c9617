// These tests check that warming a session prepares its statements without running them or changing its state.

package store

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

func TestWarmingASessionPreparesItsStatements(t *testing.T) {
	db := newDatabase(t)
	var log bytes.Buffer
	s := open(t, db, func(c *Config) {
		c.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		c.FencedConns = 1
		c.Warm = []string{
			`SELECT pg_notify('warmed', $1)`, `INSERT INTO forge.no_such_table VALUES ($1)`, `no SQL`,
			// PostgreSQL evaluates 1/0 while planning, so warming this statement fails. The session must stay open.
			`SELECT 1/0`,
		}
	})
	h := newHolder(t)
	g := h.fenced(t, s, 1)
	var backends [2]uint32
	for i := range backends {
		var plans int
		require.NoError(t, s.Fenced(t.Context(), g, func(b *pgx.Batch) {
			b.Queue(`SELECT sum(generic_plans), pg_backend_pid() FROM pg_prepared_statements WHERE statement = $1`, s.cfg.Warm[0]).QueryRow(func(row pgx.Row) error {
				return row.Scan(&plans, &backends[i])
			})
			b.Queue(`SELECT set_config('plan_cache_mode', 'force_generic_plan', true)`)
			b.Queue(s.cfg.Warm[0], "x")
		}))
		require.Equal(t, 1+i, plans, "the warmed plan is kept, and is the one that runs")
	}
	require.NotZero(t, backends[0])
	require.Equal(t, backends[0], backends[1], "the session was of use afterwards")
	s.Close() // Stop the store before reading its log.
	refused := strings.Count(log.String(), "could not be prepared in advance")
	require.GreaterOrEqual(t, refused, 3, log.String())
	require.Zero(t, refused%3, "three in each session that was begun: %s", log.String())
}

// A migration can hold its locks indefinitely. A new session that cannot prepare its statements because of those locks must still be usable, with its
// settings unchanged.
func TestTableLocksDoNotBlockSessionWarmUp(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	migration := session(t, db.Super)
	_, err := migration.Exec(t.Context(), "BEGIN; LOCK TABLE work")
	require.NoError(t, err)
	s := open(t, db, func(c *Config) {
		c.FencedConns, c.Timeout = 1, beginTimeout
		for i := range int(beginTimeout / planLock) { // Each statement waits for the full lock timeout.
			c.Warm = append(c.Warm, fmt.Sprintf("INSERT INTO work (note) VALUES ('%d')", i))
		}
	})
	short, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, s.use(short, s.fenced, ping), ErrUnavailable, "the session is being warmed")
	var warmed uint32
	require.Eventually(t, func() bool {
		return session(t, db.Super).QueryRow(t.Context(),
			"SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'forgeyard test fenced' AND wait_event_type = 'Lock'").Scan(&warmed) == nil
	}, waitBound, pollEvery)
	for range 2 {
		var pid uint32
		var statement, lock, plans, scans string
		require.NoError(t, s.use(t.Context(), s.fenced, func(ctx context.Context, c *pgx.Conn) error {
			return c.QueryRow(ctx, `SELECT pg_backend_pid(), current_setting('statement_timeout'), current_setting('lock_timeout'),
				current_setting('plan_cache_mode'), current_setting('enable_seqscan')`).Scan(&pid, &statement, &lock, &plans, &scans)
		}))
		require.Equal(t, warmed, pid, "the session was thrown away")
		require.Equal(t, []string{"10s", (s.cfg.Timeout * 4 / 5).String(), "auto", "off"}, []string{statement, lock, plans, scans})
	}
}
