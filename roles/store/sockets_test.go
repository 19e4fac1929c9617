// These tests cover a server whose machine stops responding.

package store

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// machine simulates the network path to a server. While silent is set, it drops everything that is sent.
type machine struct{ silent atomic.Bool }

type machineConn struct {
	net.Conn
	to *machine
}

func (c machineConn) Write(p []byte) (int, error) {
	if c.to.silent.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (m *machine) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if m.silent.Load() {
		<-time.After(200 * time.Millisecond)
		return nil, context.DeadlineExceeded
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, addr)
	return machineConn{conn, m}, err
}

func TestStoreFailsOverQuicklyFromAnUnresponsivePrimary(t *testing.T) {
	sample.Long(t)
	var named atomic.Pointer[machine]
	named.Store(&machine{})
	s := open(t, newDatabase(t), func(c *Config) {
		c.Timeout = time.Hour // Use a very long timeout, so that no call fails by timing out.
		c.Witness = NewWitness(cluster.NewNodeID(), Witnessed{}, func(context.Context) {})
		c.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			return named.Load().dial(ctx, network, addr)
		}
	})
	listening, err := s.Session(t.Context())
	require.NoError(t, err)
	defer listening.Close(t.Context())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	named.Load().silent.Store(true)
	require.Eventually(t, func() bool { return s.checkSilence() != nil }, waitBound, pollEvery)
	_, err = s.Exec(ctx, "SELECT 1")
	require.ErrorIs(t, err, ErrUnavailable)
	require.ErrorContains(t, err, "has not answered this daemon")
	require.True(t, Retryable(err))

	s.sockets.mu.Lock()
	// Make the open sessions appear to belong to the old primary. This is needed because one PostgreSQL
	// server acts as both the old primary and the promoted standby.
	s.sockets.instance = "the silent primary"
	s.sockets.mu.Unlock()
	named.Store(&machine{})
	_, err = listening.WaitForNotification(ctx)
	require.ErrorIs(t, err, net.ErrClosed)
	require.Eventually(t, func() bool { ok, _ := s.Writable(); return ok }, waitBound, pollEvery)
	require.NoError(t, s.Batch(ctx, func(b *pgx.Batch) { b.Queue("SELECT 1") }))
}

func TestSessionsAreClosedOnlyWhenTheServerChanges(t *testing.T) {
	s := newSockets()
	connect := func(instance string) net.Conn {
		conn, err := s.track(func(context.Context, string, string) (net.Conn, error) {
			near, _ := net.Pipe()
			return near, nil
		}, false)(t.Context(), "", "")
		require.NoError(t, err)
		s.addSession(conn, instance)
		return conn
	}
	first := connect("primary")
	connect("primary")
	connect("")
	require.NoError(t, first.SetDeadline(time.Time{}))
	last := connect("standby")
	require.ErrorIs(t, first.SetDeadline(time.Time{}), io.ErrClosedPipe)
	require.NoError(t, last.SetDeadline(time.Time{}))
	require.NoError(t, last.Close())
	require.Empty(t, s.sessions)
}

func TestStandbyRepliesDoNotHideASilentPrimary(t *testing.T) {
	s := newSockets()
	near, far := net.Pipe()
	defer far.Close()
	conn, err := s.track(func(context.Context, string, string) (net.Conn, error) { return near, nil }, true)(t.Context(), "", "")
	require.NoError(t, err)
	go func() { _, _ = far.Write([]byte("ab")) }()
	s.silent.Store(true)
	for _, writable := range []bool{false, true} {
		if writable {
			socketOf(conn).mayBeStandby.Store(false)
		}
		_, err = conn.Read(make([]byte, 1))
		require.NoError(t, err)
		require.Equal(t, !writable, s.silent.Load())
	}
}
