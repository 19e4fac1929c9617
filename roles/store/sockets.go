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
	// silentAfter decides when PostgreSQL counts as unresponsive: a probe has timed out, and no session has
	// received anything for this long. A server that is merely slow, or cannot write, still answers reads.
	silentAfter = 2 * time.Second
	// abandonAfter is how long the server may be silent before all sessions are closed. A shorter pause must not abort
	// a fenced write.
	abandonAfter = 5 * time.Second
)

// sockets tracks the open sockets of one store.
type sockets struct {
	created      time.Time
	lastReceived atomic.Int64 // when a byte last arrived, in nanoseconds since created
	silent       atomic.Bool  // whether a probe has found the server unresponsive, and nothing has arrived since

	mu       sync.Mutex
	sessions map[*socket]struct{} // the sockets whose server has been accepted
	instance string               // identifies the PostgreSQL server that those sockets are connected to
}

func newSockets() *sockets { return &sockets{created: time.Now(), sessions: map[*socket]struct{}{}} }

type socket struct {
	net.Conn
	of      *sockets
	address string
	// mayBeStandby is set if the DSN lists several servers, until this one has proved writable. While it is set, traffic
	// on the socket is not taken as a sign of life, because a standby's replies would hide an unresponsive primary.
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

// addSession records which PostgreSQL server instance a socket is connected to. A change of the instance id means that the server was
// replaced. addSession then closes the earlier sessions and returns true. An empty id means that the instance is unknown, and closes nothing.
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

// closeSessions closes the sockets of all established sessions. It skips sockets that are still
// connecting, because a busy server may take long to start a session.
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
	// The probe of an unresponsive server does not always time out. Connecting fails earlier if the machine does not answer ARP requests.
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
