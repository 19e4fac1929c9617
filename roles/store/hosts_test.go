// These tests cover the connect timeouts and the order of hosts in a DSN with two hosts.

package store

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestConnectTimeoutGrowsAfterAFailedAttempt(t *testing.T) {
	cfg, err := pgxpool.ParseConfig("host=a,b port=1")
	require.NoError(t, err)
	require.True(t, migrations.HasSeveralHosts(&cfg.ConnConfig.Config))
	var standby error
	cfg.ConnConfig.ValidateConnect = func(context.Context, *pgconn.PgConn) error { return standby }
	(&adaptiveTimeout{}).install(cfg)
	attempt := func() time.Duration {
		c := cfg.ConnConfig.Copy()
		require.NoError(t, cfg.BeforeConnect(t.Context(), c))
		return c.ConnectTimeout
	}
	session := func() error { return cfg.ConnConfig.ValidateConnect(t.Context(), nil) }
	require.Equal(t, connectTimeout, attempt(), "a paused host is passed over")
	require.Equal(t, beginTimeout, attempt(), "another attempt, while the first one has brought nothing")
	standby = errors.New("read-only")
	require.ErrorIs(t, session(), standby)
	require.Equal(t, beginTimeout, attempt(), "a standby is no session")
	standby = nil
	require.NoError(t, session())
	require.Equal(t, connectTimeout, attempt())

	one, err := pgxpool.ParseConfig("host=a port=1 sslmode=prefer")
	require.NoError(t, err)
	require.False(t, migrations.HasSeveralHosts(&one.ConnConfig.Config), "with and without TLS it is the same host")
}

// The primary is so slow to accept a connection that the first attempt times out. A later attempt must wait longer, and succeed.
func TestMultiHostConnectWaitsForASlowPrimary(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	db := newDatabase(t)
	p := newCutter(t, db)
	p.slow.Store(int64(connectTimeout + time.Second/2))
	s := open(t, db, func(c *Config) {
		c.App = fmt.Sprintf("host=127.0.0.1,127.0.0.1 port=1,%d user=forgeyard_app dbname=%s sslmode=disable", p.addr.Port, db.Name)
		c.Direct, c.MaxConns, c.FencedConns = db.Direct, 1, 1
		c.Timeout = 2 * beginTimeout // Use a long timeout, because a statement that timed out would close the session.
	})
	require.Eventually(t, func() bool {
		_, err := s.Exec(t.Context(), "SELECT 1")
		return err == nil
	}, 5*beginTimeout, pollEvery)
}

func TestNewSessionsDoNotWaitForADeadFirstServerInTheDSN(t *testing.T) {
	t.Parallel()
	type counter struct{}
	db := newDatabase(t)
	var triedDead atomic.Bool
	s := open(t, db, func(c *Config) {
		c.App = fmt.Sprintf("host=127.0.0.1,localhost port=1,%d user=forgeyard_app dbname=%s", newCutter(t, db).addr.Port, db.Name)
		c.Direct = c.App
		c.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr != "127.0.0.1:1" {
				return new(net.Dialer).DialContext(ctx, network, addr)
			}
			triedDead.Store(true)
			if waits, counted := ctx.Value(counter{}).(*atomic.Int32); counted {
				waits.Add(1)
			}
			return nil, errors.New("no route to host")
		}
	})
	_, err := s.Exec(t.Context(), "SELECT 1")
	require.NoError(t, err)
	require.True(t, triedDead.Load())

	var waits atomic.Int32
	ctx := context.WithValue(t.Context(), counter{}, &waits)
	for range 3 { // Open more sessions than the pool keeps idle, so that new ones must connect.
		c, err := s.app.Acquire(ctx)
		require.NoError(t, err)
		defer c.Release()
	}
	listening, err := s.Session(ctx)
	require.NoError(t, err)
	require.NoError(t, listening.Close(ctx))
	require.Zero(t, waits.Load())
}
