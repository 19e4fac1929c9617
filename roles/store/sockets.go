// This file tracks the sockets to PostgreSQL, to detect a silent server and close the sessions that will never answer.
//
// The driver finds dead sessions one at a time, each after a timeout, and keeps each one's place in its pool for up to 15 s
// more. After a failover from a silent machine, the pools would stay useless for that long.

package store

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// PostgreSQL is considered unresponsive if a probe has timed out and no session has received data for
	// silentAfter. A server that is only slow or unable to write does not qualify, because it still answers reads.
	silentAfter = 2 * time.Second
	// abandonAfter is how long PostgreSQL may be unresponsive before all connections to it are closed. The
	// delay keeps a brief pause from aborting a role's write.
	abandonAfter = 5 * time.Second
)

// sockets tracks the open sockets of one store.
type sockets struct {
	created      time.Time
	lastReceived atomic.Int64 // when a byte last arrived, in nanoseconds since created
	silent       atomic.Bool  // whether a probe has found the server unresponsive, and nothing has arrived since

	mu       sync.Mutex
	sessions map[*socket]struct{} // the connections whose PostgreSQL server has passed validation
	instance string               // identifies the PostgreSQL server that the sessions are connected to
}

func newSockets() *sockets { return &sockets{created: time.Now(), sessions: map[*socket]struct{}{}} }

type socket struct {
	net.Conn
	of      *sockets
	address string
	// mayBeStandby is true if the DSN lists several servers, and this socket's server is not yet known to be writable. Traffic on such
	// a socket does not count as proof that the database is alive. Otherwise a standby's replies would hide an unresponsive primary.
	mayBeStandby atomic.Bool
}

// socketOf returns the socket below a connection of the driver, or nil if the connection is not tracked.
func socketOf(conn net.Conn) *socket {
	if encrypted, ok := conn.(*tls.Conn); ok {
		conn = encrypted.NetConn()
	}
	tracked, _ := conn.(*socket)
	return tracked
}

func (c *socket) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && !c.mayBeStandby.Load() {
		c.of.lastReceived.Store(int64(time.Since(c.of.created)))
		c.of.silent.Store(false)
	}
	return n, err
}

func (c *socket) Close() error {
	c.of.mu.Lock()
	delete(c.of.sessions, c)
	c.of.mu.Unlock()
	return c.Conn.Close()
}

// track returns a dialer whose sockets are tracked.
func (s *sockets) track(dial Dial, severalHosts bool) Dial {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		tracked := &socket{Conn: conn, of: s, address: addr}
		tracked.mayBeStandby.Store(severalHosts)
		return tracked, nil
	}
}

func (s *sockets) silence() time.Duration {
	return time.Since(s.created) - time.Duration(s.lastReceived.Load())
}

// addSession records which PostgreSQL server a socket is connected to; `instance` identifies the server.
// If it differs from the previous one, the server was replaced, so addSession closes all earlier
// sessions and returns true. An empty `instance` means that the server is unknown, and closes nothing.
func (s *sockets) addSession(conn net.Conn, instance string) (replaced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if instance != "" {
		replaced = s.instance != "" && s.instance != instance
		s.instance = instance
	}
	if replaced {
		s.closeSessionsLocked()
	}
	if tracked := socketOf(conn); tracked != nil {
		s.sessions[tracked] = struct{}{}
	}
	return replaced
}

// closeSessions closes the sockets of all established PostgreSQL sessions. It spares connections that
// are still being set up, because a server that is merely busy can be slow to accept them.
func (s *sockets) closeSessions() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeSessionsLocked()
}

func (s *sockets) closeSessionsLocked() {
	for c := range s.sessions {
		_ = c.Conn.Close() // The error is ignored. Whoever is using the session gets an error from its next read or write.
	}
	clear(s.sessions)
}

// noteSilence decides after each write probe whether the server has stopped responding. ctx is the probe's context.
func (s *Store) noteSilence(ctx context.Context, probeErr error) {
	silence := s.sockets.silence()
	// If the server is already marked as silent, treat any probe error like a timeout. A connection
	// attempt fails early when the server's machine stops answering ARP requests.
	unanswered := errors.Is(ctx.Err(), context.DeadlineExceeded) || s.sockets.silent.Load()
	if probeErr == nil || !unanswered || silence < silentAfter {
		return
	}
	s.sockets.silent.Store(true)
	if silence < max(abandonAfter, s.cfg.Timeout) {
		s.reserved.Reset() // Make the next probe reconnect, so that it finds a new server that has taken over the host name.
		return
	}
	s.sockets.closeSessions()
	s.resetPools()
}

// resetPools closes the connections of every pool: idle ones at once, and busy ones when they are released.
func (s *Store) resetPools() {
	for _, p := range s.pools() {
		if stat := p.Stat(); stat.IdleConns()+stat.AcquiredConns() > 0 {
			p.Reset()
		}
	}
}

// checkSilence returns ErrUnavailable while PostgreSQL is known to be unresponsive.
func (s *Store) checkSilence() error {
	if !s.sockets.silent.Load() {
		return nil
	}
	return ErrUnavailable.Because("PostgreSQL cannot be reached: it has not answered this daemon for %s", s.sockets.silence().Round(time.Second))
}
