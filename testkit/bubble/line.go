// This file tracks an incarnation's connections to PostgreSQL and from clients, so that Kill can break them all.

package bubble

import (
	"context"
	"net"
	"sync"
	"syscall"
)

// line tracks the open connections of one daemon process.
type line struct {
	mu    sync.Mutex
	ended bool
	open  map[*lineConn]bool
}

// lineConn is a connection of a simulated daemon. It is tracked so that it can be closed when the daemon is killed.
type lineConn struct {
	net.Conn
	of *line
}

func newLine() *line { return &line{open: map[*lineConn]bool{}} }

// Close closes the connection.
func (c *lineConn) Close() error {
	c.of.mu.Lock()
	delete(c.of.open, c)
	c.of.mu.Unlock()
	return c.Conn.Close()
}

// dial connects to PostgreSQL and tracks the connection. It is used as daemon.Outside.Postgres.
func (l *line) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	var d net.Dialer
	c, err := d.DialContext(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return l.take(c)
}

// take tracks a connection, or closes it if the process has been killed.
func (l *line) take(c net.Conn) (net.Conn, error) {
	taken := &lineConn{Conn: c, of: l}
	l.mu.Lock()
	ended := l.ended
	if !ended {
		l.open[taken] = true
	}
	l.mu.Unlock()
	if ended {
		_ = c.Close()
		return nil, &net.OpError{Op: "dial", Net: "line", Err: syscall.ECONNREFUSED}
	}
	return taken, nil
}

// cut closes all tracked connections, and every connection that is made later.
func (l *line) cut() {
	l.mu.Lock()
	l.ended = true
	broken := l.open
	l.open = map[*lineConn]bool{}
	l.mu.Unlock()
	for c := range broken {
		_ = c.Conn.Close()
	}
}
