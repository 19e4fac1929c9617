// These tests cut a connection just before or after a commit. The outcome must be unknown in both cases.

package store

import (
	"bytes"
	"io"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// cutter is a proxy to the database that, once armed, breaks the connection during the next request. With cutRequest it drops
// the client's request. With cutReply it lets the server execute the request, but drops the reply.
type cutter struct {
	mode  atomic.Int32
	cuts  atomic.Int32
	slow  atomic.Int64 // nanoseconds before a new connection is served
	conns atomic.Int32 // the number of accepted connections
	addr  *net.TCPAddr
	// If "only" is set, the proxy breaks only the requests that contain these bytes, so that write probes are unaffected.
	only []byte
}

const (
	cutNothing int32 = iota
	cutRequest
	cutReply
)

func newCutter(t *testing.T, db *pgtest.Database, only ...byte) *cutter {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := &cutter{addr: l.Addr().(*net.TCPAddr), only: only}
	var conns sync.WaitGroup
	conns.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			p.conns.Add(1)
			conns.Go(func() { p.serve(client, filepath.Join(db.Host, ".s.PGSQL.5432")) })
		}
	})
	t.Cleanup(func() {
		require.NoError(t, l.Close())
		conns.Wait()
	})
	return p
}

func (p *cutter) serve(client net.Conn, socket string) {
	defer client.Close()
	<-time.After(time.Duration(p.slow.Load()))
	server, err := net.Dial("unix", socket)
	if err != nil {
		return
	}
	var both sync.WaitGroup
	var chosen atomic.Bool // whether the proxy may cut off the latest request or its reply
	both.Go(func() { p.pump(server, client, cutRequest, &chosen); server.Close() })
	both.Go(func() { p.pump(client, server, cutReply, &chosen); client.Close() })
	both.Wait()
}

func (p *cutter) pump(to io.Writer, from io.Reader, mode int32, chosen *atomic.Bool) {
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if mode == cutRequest {
			chosen.Store(bytes.Contains(buf[:n], p.only))
		}
		if n > 0 && chosen.Load() && p.mode.CompareAndSwap(mode, cutNothing) {
			p.cuts.Add(1)
			return
		}
		if _, werr := to.Write(buf[:n]); err != nil || werr != nil {
			return
		}
	}
}

func (p *cutter) dsn(db *pgtest.Database, user string) string {
	return postgres.DSN("127.0.0.1", p.addr.Port, user, db.Name)
}

func TestConnectionLossDuringCommitGivesAnUnknownOutcome(t *testing.T) {
	db := newDatabase(t)
	p := newCutter(t, db, []byte(" lost")...)
	s := open(t, db, func(c *Config) { c.App = p.dsn(db, "forgeyard_app"); c.FencedConns = 1 })
	h := newHolder(t)
	for epoch, mode := range map[int]int32{10: cutRequest, 20: cutReply} {
		g := h.fenced(t, s, nextEpoch(t, db, epoch))
		require.NoError(t, s.Fenced(t.Context(), g, insert("prepares the statements")))
		p.mode.Store(mode)
		note := map[int32]string{cutRequest: "request lost", cutReply: "reply lost"}[mode]
		err := s.Fenced(t.Context(), g, insert(note))
		require.Equal(t, Unknown, Classify(err), "%v", err)
		require.ErrorIs(t, err, ErrUnknown)
		require.True(t, cluster.OutcomeUnknown(err))
		require.False(t, Retryable(err))
		require.Equal(t, cluster.GuardRevoked, g.State(), "the epoch is spent")
		require.Equal(t, cutNothing, p.mode.Load(), "the cut was made")
	}
	require.EqualValues(t, 2, p.cuts.Load())
	// Both writes returned the same error, but one of them was applied. So callers cannot take that error to mean "not applied".
	require.Zero(t, one[int](t, db, "SELECT count(*) FROM work WHERE note = 'request lost'"))
	require.Eventually(t, func() bool { return one[int](t, db, "SELECT count(*) FROM work WHERE note = 'reply lost'") == 1 }, waitBound, pollEvery)
}

// RaiseFence is idempotent, so it can safely retry after a lost reply.
func TestRaiseFenceRetriesAfterALostReply(t *testing.T) {
	db := newDatabase(t)
	p := newCutter(t, db)
	s := open(t, db, func(c *Config) { c.Direct = p.dsn(db, "forgeyard_app"); c.ProbeInterval = probeNever })
	for epoch, mode := range map[int]int32{10: cutRequest, 20: cutReply} {
		h := newHolder(t)
		g := h.granted(t, nextEpoch(t, db, epoch))
		// Open the connection first, so that the injected fault hits the RaiseFence request instead of the connection handshake.
		require.NoError(t, s.use(t.Context(), s.reserved, ping))
		p.mode.Store(mode)
		before := p.cuts.Load()
		require.NoError(t, s.RaiseFence(t.Context(), g))
		require.Equal(t, before+1, p.cuts.Load(), "the cut was made")
		require.NoError(t, g.CheckGranted())
		require.EqualValues(t, g.Epoch(), one[int64](t, db, "SELECT epoch FROM coordination.fence WHERE owner = $1", g.Owner().String()))
	}
}
