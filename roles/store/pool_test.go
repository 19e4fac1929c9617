// These tests cover exhausted pools, cancelled calls and leaked connections.

package store

import (
	"context"
	"database/sql/driver"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

// While the pool for unfenced work is exhausted, its callers return by their deadlines, and the other pools keep
// working.
func TestExhaustedPoolDoesNotBlockFenceOrLeaseQueries(t *testing.T) {
	db := newDatabase(t)
	s := open(t, db, func(c *Config) { c.MaxConns = 2; c.Timeout = 2 * time.Second })
	h := newHolder(t)
	g := h.fenced(t, s, 1)

	var held [2]pgx.Rows
	for i := range held {
		var err error
		held[i], err = s.Query(t.Context(), "SELECT 1")
		require.NoError(t, err)
		defer held[i].Close()
	}
	_, err := s.Exec(t.Context(), "SELECT 1")
	require.ErrorIs(t, err, ErrUnavailable)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Equal(t, NotApplied, Classify(err))

	require.NoError(t, s.AssertFence(t.Context(), g))
	require.NoError(t, s.Fenced(t.Context(), g, insert("led on")))
	g = h.granted(t, 2)
	require.NoError(t, s.RaiseFence(t.Context(), g))
	ok, _ := s.Writable()
	require.True(t, ok)
	one := 0
	require.NoError(t, s.LeaseWork().Batch(t.Context(), func(b *pgx.Batch) {
		b.Queue("SELECT 1").QueryRow(func(row pgx.Row) error { return row.Scan(&one) })
	}), "nor does a heartbeat wait")
	require.Equal(t, 1, one)

	held[0].Close()
	_, err = s.Exec(t.Context(), "SELECT 1")
	require.NoError(t, err)
}

// PostgreSQL is so slow to open a connection that every caller times out first. The pool must keep
// those connections once they are ready, instead of opening more and more.
func TestSlowServerIsNotFloodedWithNewConnections(t *testing.T) {
	sample.Long(t)
	db := newDatabase(t)
	p := newCutter(t, db)
	p.slow.Store(int64(connectTimeout + time.Second))
	const most = 3
	s := open(t, db, func(c *Config) {
		c.App, c.Direct = p.dsn(db, "forgeyard_app"), db.Direct
		c.MaxConns, c.FencedConns, c.Timeout = most-1, 1, 500*time.Millisecond
	})
	var callers sync.WaitGroup
	for range 16 {
		callers.Go(func() {
			var err error
			for range 40 {
				if _, err = s.Exec(t.Context(), "SELECT 1"); !errors.Is(err, ErrUnavailable) {
					break
				}
			}
			if err != nil {
				t.Errorf("a caller got no session in the end: %v", err)
			}
		})
	}
	callers.Wait()
	// Allow twice the usual number, because timeouts close some connections on a busy machine. That is
	// still far below the 640 that would be opened without reuse.
	require.LessOrEqual(t, p.conns.Load(), int32(2*most), "connections that were opened")
}

// Requests that are cancelled in the middle of a transaction leak neither a
// connection nor a running query.
func TestCancelledTransactionsLeakNothing(t *testing.T) {
	db := newDatabase(t)
	s := open(t, db, func(c *Config) { c.MaxConns = 10 })
	var requests sync.WaitGroup
	for range 50 {
		requests.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			err := s.Tx(ctx, func(ctx context.Context, tx pgx.Tx) error {
				if _, err := tx.Exec(ctx, "INSERT INTO work (epoch, note) VALUES (0, 'cancelled')"); err != nil {
					return err
				}
				_, err := tx.Exec(ctx, "SELECT pg_sleep(60)")
				return err
			})
			if err == nil {
				t.Error("a cancelled request succeeded")
			}
		})
	}
	requests.Wait()
	require.Eventually(t, func() bool { return s.app.Stat().AcquiredConns() == 0 }, waitBound, pollEvery)
	require.Eventually(t, func() bool {
		return one[int](t, db, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND usename = 'forgeyard_app' AND state <> 'idle'") == 0
	}, waitBound, pollEvery)
	require.Zero(t, one[int](t, db, "SELECT count(*) FROM work"))
	_, err := s.Exec(t.Context(), "SELECT 1")
	require.NoError(t, err)
}

// The sessions that a burst has opened are closed afterwards, even while occasional requests continue.
func TestIdleConnectionsAreClosedAfterABurst(t *testing.T) {
	sample.Long(t)
	const burst = 8
	s := open(t, newDatabase(t), func(c *Config) { c.MaxConns = burst })
	var held [burst]pgx.Rows
	for i := range held {
		var err error
		held[i], err = s.Query(t.Context(), "SELECT 1")
		require.NoError(t, err)
	}
	for _, rows := range held {
		rows.Close()
	}
	sessions := func() (n int) {
		require.NoError(t, s.QueryRow(t.Context(), `SELECT count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND application_name = current_setting('application_name')`).Scan(&n))
		return n
	}
	require.Equal(t, burst, sessions())
	require.Eventually(t, func() bool { return sessions() <= 3 }, 5*burstIdle, 200*time.Millisecond)
}

func TestRevokingAGuardCancelsItsFencedCall(t *testing.T) {
	db := newDatabase(t)
	s := open(t, db, func(c *Config) { c.Timeout = time.Minute })
	h := newHolder(t)
	g := h.fenced(t, s, 1)
	done := make(chan error, 1)
	go func() {
		done <- s.Fenced(t.Context(), g, func(b *pgx.Batch) { b.Queue("SELECT pg_sleep(60)") })
	}()
	require.Eventually(t, func() bool {
		return one[int](t, db, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'") == 1
	}, waitBound, pollEvery)
	h.vacate()
	err := <-done
	require.Equal(t, Unknown, Classify(err), "%v", err)
	require.ErrorIs(t, err, context.Canceled, "ended by the revocation, not by its deadline")
}

func TestRowsReleaseTheirConnection(t *testing.T) {
	db := newDatabase(t)
	s := open(t, db, func(c *Config) { c.MaxConns = 1 })
	ctx := t.Context()
	for range 3 {
		var n int
		require.NoError(t, s.QueryRow(ctx, "SELECT 7").Scan(&n))
		require.Equal(t, 7, n)
		require.ErrorIs(t, s.QueryRow(ctx, "SELECT 7 WHERE false").Scan(&n), pgx.ErrNoRows)
		require.Error(t, s.QueryRow(ctx, "SELECT 'text'").Scan(&n))
		require.Equal(t, "22012", state(s.QueryRow(ctx, "SELECT 1/0").Scan(&n)))
		require.Equal(t, "42601", state(s.QueryRow(ctx, "SELEC").Scan(&n)))
		r, err := s.Query(ctx, "SELECT * FROM generate_series(1, 3)")
		require.NoError(t, err)
		all, err := pgx.CollectRows(r, pgx.RowTo[int])
		require.NoError(t, err)
		require.Equal(t, []int{1, 2, 3}, all)
		r, err = s.Query(ctx, "SELECT * FROM generate_series(1, 3)")
		require.NoError(t, err)
		require.True(t, r.Next())
		r.Close() // Close the result while some rows are still unread.
		r.Close()
		boom := errors.New("boom")
		require.ErrorIs(t, s.Tx(ctx, func(context.Context, pgx.Tx) error { return boom }), boom)
	}
	require.Zero(t, s.app.Stat().AcquiredConns())
}

func TestBatchIsOneTransaction(t *testing.T) {
	db := newDatabase(t)
	s := open(t, db)
	err := s.Batch(t.Context(), func(b *pgx.Batch) {
		b.Queue("INSERT INTO work (epoch, note) VALUES (0, 'first')")
		b.Queue("INSERT INTO work (epoch, note) VALUES (0, 1/0)")
	})
	require.Equal(t, "22012", state(err))
	require.Zero(t, one[int](t, db, "SELECT count(*) FROM work"))
	require.NoError(t, s.Tx(t.Context(), func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "INSERT INTO work (epoch, note) VALUES (0, 'first')")
		return err
	}))
	require.Equal(t, 1, one[int](t, db, "SELECT count(*) FROM work"))
}

type panickingArgument struct{}

func (panickingArgument) Value() (driver.Value, error) { panic("boom") }

// If a query panics as it starts, the caller has no rows to close yet, so the store must
// free the connection itself. Otherwise Close would wait forever.
func TestPanicAtTheStartOfAQueryFreesItsConnection(t *testing.T) {
	s := open(t, newDatabase(t), func(c *Config) { c.MaxConns = 2; c.Timeout = 2 * time.Second })
	for range 3 {
		require.PanicsWithValue(t, "boom", func() { s.QueryRow(t.Context(), "SELECT $1::text", panickingArgument{}) })
	}
	require.NoError(t, s.QueryRow(t.Context(), "SELECT 1").Scan(new(int)))
}
