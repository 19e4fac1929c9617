// This file tests faults that are known from production use of similar systems.

package events_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/events"
)

// deafConn is a connection whose peer's bytes stop arriving, without an error.
type deafConn struct {
	net.Conn
	deaf *atomic.Bool
}

func (c deafConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.deaf.Load() {
			return n, err
		}
	}
}

// deafSessions opens database sessions in pairs. The first of each pair listens for notifications, and
// a test can make it silently stop receiving them.
type deafSessions struct {
	dsn string

	mu     sync.Mutex
	opened int
	newest *atomic.Bool
}

func (d *deafSessions) Session(ctx context.Context) (*pgx.Conn, error) {
	cfg, err := pgx.ParseConfig(d.dsn)
	if err != nil {
		return nil, err
	}
	deaf := &atomic.Bool{}
	d.mu.Lock()
	if d.opened%2 == 0 {
		d.newest = deaf
	}
	d.opened++
	d.mu.Unlock()
	dial := cfg.DialFunc
	cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return deafConn{c, deaf}, nil
	}
	return pgx.ConnectConfig(ctx, cfg)
}

// The LISTEN connection is half open, so it delivers neither notifications nor an error. The notifier must detect this when a test
// notification that it sent does not arrive. It must then reconnect and wake all subscribers, which may have missed notifications.
func TestNotifierReconnectsAfterAHalfOpenConnection(t *testing.T) {
	t.Run("half-open session", func(t *testing.T) {
		p := newPlane(t)
		bus, db := events.NewBus(), &deafSessions{dsn: p.db.Direct}
		woken := make(chan struct{}, 100)
		bus.Subscribe(events.Work, func() { woken <- struct{}{} })
		n := events.NewNotifier(bus, db, "a", nil)
		n.SetProbe(100 * time.Millisecond)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- n.Run(ctx) }()
		defer func() {
			cancel()
			require.NoError(t, <-ended)
		}()
		p.wait(woken, "listening")

		db.mu.Lock()
		db.newest.Store(true)
		db.mu.Unlock()
		said := func() {
			_, err := p.super.Exec(t.Context(), `SELECT pg_notify('forgeyard', 'b work')`)
			require.NoError(t, err)
		}
		said()
		p.wait(woken, "listening again, and what was missed is looked for")
		said()
		p.wait(woken, "work on b")
	})
}
