// Lifelines are idle TCP connections. The kernel closes one as soon as the process at either end dies.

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
	// greeting and the incarnation are all that is ever sent on a lifeline.
	greeting = "Forgeyard lifeline 1"
	// maxLifelines is far above the number of voters. A connection beyond it resets the oldest.
	maxLifelines = 64
	greetWait    = 2 * time.Second
	acceptPause  = 100 * time.Millisecond // the pause after an error, such as a lack of file descriptors
)

// keepAlive keeps a firewall's connection state alive, and detects a lifeline that is blocked. It wakes only the
// kernel.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: time.Second, Count: 3}

// DialLifeline opens a TCP connection to a host:port.
type DialLifeline func(ctx context.Context, addr string) (net.Conn, error)

// DialTCP is the DialLifeline of a real network.
func DialTCP(ctx context.Context, addr string) (net.Conn, error) {
	return (&net.Dialer{Timeout: greetWait, KeepAliveConfig: keepAlive}).DialContext(ctx, "tcp", addr)
}

// ServeLifelines accepts lifelines to the process with this incarnation until the listener is closed. It resets every
// connection that it drops itself, because an orderly close means that the process has died.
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
				_, _ = conn.Read(make([]byte, 1)) // a voter sends nothing, so any result ends the lifeline
			}
		})
	}
}

// lifelines are the accepted connections, oldest first.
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

// keep resets all but the newest n.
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
		_ = tcp.SetLinger(0) // fails only when it is closed already
	}
	_ = conn.Close()
}

// HoldLifeline calls held with the incarnation at the other end, and waits until the lifeline or ctx ends. It closes conn.
// It returns nil only after an orderly close, which is what the kernel does when that process dies. A reset or
// a timeout is an error, because a firewall can cause either.
func HoldLifeline(ctx context.Context, conn net.Conn, held func(fsm.IncarnationID)) error {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	var of fsm.IncarnationID
	said := make([]byte, len(greeting)+len(of))
	if err := conn.SetReadDeadline(time.Now().Add(greetWait)); err != nil {
		return fmt.Errorf("lifeline: %w", err)
	}
	if _, err := io.ReadFull(conn, said); err != nil {
		return fmt.Errorf("lifeline: no greeting: %w", err)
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

var errNoLifeline = errors.New("lifeline: another service has this TCP port")
