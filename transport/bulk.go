// This file implements bulk connections. Files for a high-latency peer are sent on a second, short-lived connection.
//
// quic-go permanently leaves slow start at a connection's first loss or rise in delay. Its window then grows by at most
// one packet per round trip, which over a long distance takes minutes. A new connection begins with slow start again.

package transport

import (
	"context"
	"sync"
	"time"
)

const (
	// distantRoundTrip is the round-trip time at which a peer counts as distant. Files are sent to a distant peer on a separate connection.
	distantRoundTrip = 3 * time.Millisecond
	// bulkLinger is how long an idle connection for file transfers stays open, to deliver its last bytes and to carry
	// the next file.
	bulkLinger = 2 * time.Second
)

// OpenBulkStreamAddr is like OpenStreamAddr, for a stream that may carry many megabytes. The caller must close the
// stream.
func (e *Endpoint) OpenBulkStreamAddr(ctx context.Context, addr string, fam Family) (*Stream, Peer, error) {
	return e.openStream(ctx, fam, func(ctx context.Context) (*conn, error) {
		ordinary, err := e.connAddr(ctx, addr)
		if err != nil || !ordinary.distant() {
			return ordinary, err
		}
		if bulk, err := e.dial(ctx, dialKey{addr: addr, bulk: true}); err == nil {
			return bulk, nil
		}
		return ordinary, nil // Fall back to the ordinary connection, because the peer may have reached its limit of connections.
	})
}

func (c *conn) distant() bool { return c.qc.ConnectionStats().SmoothedRTT >= distantRoundTrip }

// bulkUse counts the open streams on a connection that is dedicated to file transfers. It closes the
// connection after it has been idle for the duration bulkLinger.
type bulkUse struct {
	mu      sync.Mutex
	streams int
	unused  *time.Timer
}

func newBulkUse(c *conn) *bulkUse {
	return &bulkUse{unused: time.AfterFunc(bulkLinger, func() { c.close(&Error{Code: CodeOK, Message: "no longer needed"}) })}
}

// hold keeps the connection open until the returned function is first called.
func (b *bulkUse) hold() (release func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.streams++
	b.unused.Stop()
	return sync.OnceFunc(func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.streams--; b.streams == 0 {
			b.unused.Reset(bulkLinger)
		}
	})
}
