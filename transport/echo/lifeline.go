// This file implements lifelines, which are idle TCP connections that reveal a process's death.
// The kernel closes one as soon as the process at either end dies.

package echo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

const (
	// greeting, followed by the process's incarnation id, is the only data that is ever sent on a lifeline connection.
	greeting = "Forgeyard lifeline 1"
	// maxLifelines limits the number of accepted lifelines. A lifeline is an idle TCP connection whose closing tells a peer that
	// this process has died. The limit is far above the number of voters. If it is exceeded, the oldest connection is reset.
	maxLifelines = 64
	greetWait    = 2 * time.Second
	acceptPause  = 100 * time.Millisecond // the pause after an error, such as a lack of file descriptors
)

// keepAlive configures TCP keep-alives. They keep a firewall's connection state alive, and detect a
// connection that is blocked. The kernel sends them without waking this process.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: time.Second, Count: 3}

// DialLifeline opens a TCP connection to a host:port.
type DialLifeline func(ctx context.Context, addr string) (net.Conn, error)

// DialTCP implements DialLifeline with a real TCP connection.
func DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return (&net.Dialer{Timeout: greetWait, KeepAliveConfig: keepAlive}).DialContext(ctx, "tcp", addr)
}

// ServeLifelines accepts lifelines, the idle TCP connections through which peers detect this process's death.
// It sends this process's incarnation on each, and runs until the listener is closed. To drop a connection it
// sends a TCP reset, because a peer would take a normal close to mean that this process has died.
func ServeLifelines(l net.Listener, of fsm.IncarnationID) {
	var open lifelines
	var readers sync.WaitGroup
	defer readers.Wait()
	defer open.keep(0)
	for {
		conn, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			<-time.After(acceptPause)
			continue
		}
		open.keep(maxLifelines - 1)
		open.add(conn)
		readers.Go(func() {
			defer open.remove(conn)
			if _, err := conn.Write(append([]byte(greeting), of[:]...)); err == nil {
				_, _ = conn.Read(make([]byte, 1)) // The peer never sends data, so the read returns only when the connection ends.
			}
		})
	}
}

// lifelines holds the accepted connections that peers keep open to detect this process's exit, oldest first.
type lifelines struct {
	mu    sync.Mutex
	conns []net.Conn
}

func (l *lifelines) add(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns = append(l.conns, conn)
}

func (l *lifelines) remove(conn net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns = slices.DeleteFunc(l.conns, func(c net.Conn) bool { return c == conn })
	reset(conn)
}

// keep resets all but the newest n connections.
func (l *lifelines) keep(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.conns) > n {
		reset(l.conns[0])
		l.conns = slices.Delete(l.conns, 0, 1)
	}
}

func reset(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // The error is ignored, because SetLinger fails only if the connection is already closed.
	}
	_ = conn.Close()
}

// HoldLifeline detects a peer's exit through a TCP connection. It reads the peer's incarnation, passes it to the callback "held",
// and waits until the connection closes or ctx is done. It returns nil only for an orderly close, which the kernel performs when
// the peer's process dies. A reset or a timeout is an error, because a firewall can cause either. HoldLifeline closes conn.
func HoldLifeline(ctx context.Context, conn net.Conn, held func(fsm.IncarnationID)) error {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var of fsm.IncarnationID
	said := make([]byte, len(greeting)+len(of))
	if err := conn.SetReadDeadline(time.Now().Add(greetWait)); err != nil {
		return fmt.Errorf("lifeline: %w", err)
	}
	if _, err := io.ReadFull(conn, said); err != nil {
		return fmt.Errorf("liveness connection: the peer sent no greeting: %w", err)
	}
	if string(said[:len(greeting)]) != greeting {
		return errNoLifeline
	}
	if err := conn.SetReadDeadline(time.Time{}); err != nil {
		return fmt.Errorf("lifeline: %w", err)
	}
	copy(of[:], said[len(greeting):])
	held(of)
	switch _, err := conn.Read(said); {
	case errors.Is(err, io.EOF):
		return nil
	case err != nil:
		return fmt.Errorf("lifeline: %w", err)
	}
	return errNoLifeline
}

var errNoLifeline = errors.New("liveness connection: another service is listening on this TCP port")
