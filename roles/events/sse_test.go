// This file tests event streams with clients that change daemons, connect late or stall, and with many clients.

package events_test

import (
	"context"
	"net"
	"net/http"
	"runtime"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// writeUntil writes numbered events until the `stop` channel is closed, and then sends the number written.
func (p *plane) writeUntil(stop <-chan struct{}, daemons ...*daemon) <-chan int {
	made := make(chan int, 1)
	c := p.session()
	go func() {
		n := 0
		defer func() { made <- n }()
		for {
			select {
			case <-stop:
				return
			default:
			}
			if _, err := c.Exec(context.WithoutCancel(p.Context()), insertSQL, "", n+1); err != nil {
				p.Errorf("write: %v", err)
				return
			}
			n++
			for _, d := range daemons {
				d.bus.Notify(events.Work)
			}
		}
	}()
	return made
}

// A client whose connection is cut a hundred times, each time resuming on the
// other daemon, sees every event once.
func TestReconnectingClientSeesEveryEventOnce(t *testing.T) {
	p := newPlane(t)
	daemons := []*daemon{p.daemon(), p.daemon()}
	c := &client{plane: p, path: "/v1/events"}
	c.connect(daemons[0])
	for c.lastID == "" { // Wait until the client has a cursor. From then on, no event may be lost.
		require.True(t, c.body.Scan())
		if id, ok := cutPrefix(c.body.Text(), "id: "); ok {
			c.lastID = id
		}
	}
	stop := make(chan struct{})
	made := p.writeUntil(stop, daemons...)
	want := 1
	for cut := range 100 {
		for range 1 + cut%5 {
			m := c.next()
			require.Equal(t, want, m.N)
			want++
		}
		c.cut()
		c.connect(daemons[(cut+1)%2])
	}
	close(stop)
	for total := <-made; want <= total; want++ {
		require.Equal(t, want, c.next().N)
	}
	c.cut()
}

func cutPrefix(s, prefix string) (string, bool) {
	if len(s) < len(prefix) || s[:len(prefix)] != prefix {
		return "", false
	}
	return s[len(prefix):], true
}

func TestEventStreamReplaysAndFollowsASingleRun(t *testing.T) {
	p := newPlane(t)
	d := p.daemon()
	p.write(runID(1), 1)
	p.write(runID(2), 2)
	c := &client{plane: p, path: "/v1/runs/" + runID(1) + "/events"}
	c.connect(d)
	defer c.cut()
	require.Equal(t, 1, c.next().N)
	p.write(runID(2), 3)
	p.write(runID(1), 4)
	d.bus.Notify(events.Happens)
	require.Equal(t, 4, c.next().N)
}

// With follow=false, a stream must send all committed events before it finishes. That includes events
// that are not readable yet because an older transaction is still open.
func TestStreamWithoutFollowWaitsForEventsDelayedByAnOpenTransaction(t *testing.T) {
	p := newPlane(t)
	d := p.daemon()
	start, err := events.Head(t.Context(), p.store)
	require.NoError(t, err)
	ask := func(path string) *client {
		c := &client{plane: p, path: path + "/events?follow=false", lastID: start.String()}
		c.connect(d)
		t.Cleanup(c.cut)
		return c
	}
	p.write(runID(1), 1)
	open, err := p.session().Begin(t.Context())
	require.NoError(t, err)
	_, err = open.Exec(t.Context(), `SELECT pg_current_xact_id()`)
	require.NoError(t, err)
	const last = 600 // This is more than two pages of events.
	_, err = p.super.Exec(t.Context(), `INSERT INTO forge.outbox (kind, run_id, data)
		SELECT 'test', $1, jsonb_build_object('n', n) FROM generate_series(2, $2) n`, runID(1), last)
	require.NoError(t, err)

	require.Equal(t, "end", ask("/v1/runs/"+runID(2)).next().Kind, "nothing of this run is held back")
	clients := []*client{ask("/v1"), ask("/v1/runs/" + runID(1))}
	for _, c := range clients {
		require.Equal(t, 1, c.next().N)
	}
	require.NoError(t, open.Commit(t.Context()))
	for _, c := range clients {
		for n := 2; n <= last; n++ {
			require.Equal(t, n, c.next().N)
		}
		require.Equal(t, "end", c.next().Kind)
		require.False(t, c.body.Scan())
	}

	p.prune()
	late := ask("/v1")
	require.Equal(t, "resync", late.next().Kind)
	require.Equal(t, "end", late.next().Kind)
}

func TestClientGetsAResyncEventIfItsEventsWerePruned(t *testing.T) {
	p := newPlane(t)
	d := p.daemon()
	at, err := events.Head(t.Context(), p.store)
	require.NoError(t, err)
	p.write("", 1)
	p.prune()
	c := &client{plane: p, path: "/v1/events", lastID: at.String()}
	c.connect(d)
	defer c.cut()
	require.Equal(t, "resync", c.next().Kind)
	p.write("", 2)
	d.bus.Notify(events.Happens)
	require.Equal(t, 2, c.next().N)
}

// The event hub starts a database read for one client, which then disconnects. A new client connects before the read returns.
// The hub has reset its ring buffer in between, and must not conclude from the stale read that the buffer has no gaps.
func TestNewClientMissesNoEventWhileAReadForAnEarlierClientIsPending(t *testing.T) {
	p := newPlane(t)
	reading, read := make(chan struct{}), make(chan struct{})
	var readings atomic.Int32 // the hub's reads
	var hold atomic.Bool      // if set, the hub's next read blocks
	d := p.daemonOn(database(func(ctx context.Context, fill func(*pgx.Batch)) error {
		err := p.store.Batch(ctx, fill)
		var whole pgx.Batch
		fill(&whole)
		if !slices.ContainsFunc(whole.QueuedQueries, func(q *pgx.QueuedQuery) bool { return slices.Contains(q.Arguments, any(512)) }) {
			return err // Leave the clients' own queries alone. Only the shared query of the event hub has the argument 512.
		}
		readings.Add(1)
		if hold.CompareAndSwap(true, false) {
			close(reading)
			<-read
		}
		return err
	}))
	more := func() {
		t.Helper()
		before := readings.Load()
		require.Eventually(t, func() bool { return readings.Load() > before+1 }, soon, time.Millisecond)
	}
	start, err := events.Head(t.Context(), p.store)
	require.NoError(t, err)
	p.write("", 1)
	first := &client{plane: p, path: "/v1/events"}
	first.connect(d)
	more()
	p.write("", 2)
	more()

	hold.Store(true) // Block the hub's next read. At this point its ring buffer begins after the first event.
	p.write("", 3)
	d.bus.Notify(events.Work)
	p.wait(reading, "the hub reads")
	first.cut()
	require.Eventually(t, func() bool { return d.hub.Clients() == 0 }, soon, time.Millisecond)
	second := &client{plane: p, path: "/v1/events"}
	second.connect(d)
	defer second.cut()
	close(read)
	more()
	third := &client{plane: p, path: "/v1/events", lastID: start.String()}
	third.connect(d)
	defer third.cut()
	for n := range 3 {
		require.Equal(t, n+1, third.next().N)
	}
}

// A client that never reads its event stream must not delay the 500 other clients that share the event buffer.
func TestStalledClientDoesNotBlockOthers(t *testing.T) {
	sample.Long(t)
	p := newPlane(t)
	d := p.daemon()
	const clients, events = 500, 80
	stalled, err := net.Dial("tcp", d.Listener.Addr().String())
	require.NoError(t, err)
	defer stalled.Close()
	_, err = stalled.Write([]byte("GET /v1/events HTTP/1.1\r\nHost: x\r\n\r\n"))
	require.NoError(t, err)

	all := make([]*client, clients)
	for i := range all {
		all[i] = &client{plane: p, path: "/v1/events"}
		all[i].connect(d)
		defer all[i].cut()
	}
	require.Eventually(t, func() bool { return d.hub.Clients() == clients+1 }, soon, time.Millisecond)
	for _, c := range all { // Wait until each client has a cursor.
		for c.lastID == "" {
			require.True(t, c.body.Scan())
			if id, ok := cutPrefix(c.body.Text(), "id: "); ok {
				c.lastID = id
			}
		}
	}
	before := heap()
	_, err = p.super.Exec(t.Context(), `INSERT INTO forge.outbox (kind, data) SELECT 'test', jsonb_build_object('n', n, 'pad', repeat('x', 4000)) FROM generate_series(1, $1) n`, events)
	require.NoError(t, err)
	d.bus.Notify("work")
	for _, c := range all {
		for n := range events {
			require.Equal(t, n+1, c.next().N)
		}
	}
	grown := int64(heap()) - int64(before)
	require.Less(t, grown, int64(64<<20), "%d clients behind %d events of 4 kB grew the heap by %d bytes", clients, events, grown)
}

func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

func TestMalformedCursorIsRefused(t *testing.T) {
	p := newPlane(t)
	d := p.daemon()
	for _, path := range []string{"/v1/events?after=nonsense", "/v1/runs/" + runID(1) + "/events?after=AQ"} {
		resp, err := http.Get(d.URL + path)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		require.Equal(t, http.StatusBadRequest, resp.StatusCode)
	}
	resp, err := http.Get(d.URL + "/v1/runs/nonsense/events")
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusNotFound, resp.StatusCode)
}
