// This file defines Socket, which sends one probe at a time to one UDP port.

package echo

import (
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

// Outcome is the result of a probe.
type Outcome uint8

// These are the outcomes. Getting no answer proves nothing, because the probe or its reply may have been lost or filtered.
const (
	Silent Outcome = iota
	Echoed
	Refused // no process holds the port, or a firewall rejected the probe
)

// Reply is the outcome of one probe.
type Reply struct {
	Outcome
	Incarnation fsm.IncarnationID // the process that replied; zero unless Echoed
	// Sent is when the probe was sent. Treat the outcome as true at that time, and not when the reply was
	// read. The reply may have waited in a buffer while this process was paused.
	Sent time.Time
}

// Socket probes one port. It is not safe for concurrent use.
type Socket struct {
	conn net.Conn
	now  func() time.Time
	buf  [size + 1]byte
}

// NewSocket takes ownership of a connected datagram socket.
func NewSocket(conn net.Conn, now func() time.Time) *Socket { return &Socket{conn: conn, now: now} }

// Close closes the socket.
func (s *Socket) Close() error { return s.conn.Close() }

// Ask sends a probe and waits for the reply, for at most the given time. An error means that the socket can no longer be used.
func (s *Socket) Ask(wait time.Duration) (Reply, error) {
	var nonce [nonceSize]byte
	if _, err := rand.Read(nonce[:]); err != nil {
		return Reply{}, fmt.Errorf("echo: %w", err)
	}
	reply := Reply{Sent: s.now()}
	if err := s.send(question(nonce)); err != nil {
		return reply, ignoreLoss(err)
	}
	if err := s.conn.SetReadDeadline(time.Now().Add(wait)); err != nil {
		return reply, fmt.Errorf("echo: %w", err)
	}
	for {
		n, err := s.conn.Read(s.buf[:])
		switch {
		case err != nil && s.now().Sub(reply.Sent) > 2*wait:
			// The read returned far too late, so this process must have been paused. A "connection refused" error
			// may be stale by now, so treat it as no answer.
			return reply, ignoreLoss(err)
		case errors.Is(err, syscall.ECONNREFUSED):
			reply.Outcome = Refused
			return reply, nil
		case err != nil:
			return reply, ignoreLoss(err)
		}
		if of, ok := parseReply(s.buf[:n], nonce); ok {
			reply.Outcome, reply.Incarnation = Echoed, of
			return reply, nil
		}
	}
}

// send writes a UDP packet, and retries once after ECONNREFUSED. That error belongs to an earlier
// packet: the kernel reports it on the next write, and does not send that write's data.
func (s *Socket) send(packet []byte) error {
	_, err := s.conn.Write(packet)
	if errors.Is(err, syscall.ECONNREFUSED) {
		_, err = s.conn.Write(packet)
	}
	return err
}

// ignoreLoss treats network failures, such as an unreachable host or a full queue, as silence. Only a closed socket is
// an error.
func ignoreLoss(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("echo: %w", err)
	}
	return nil
}
