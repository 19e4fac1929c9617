// This file simulates the keeper's socket in memory. Like a real socket, it buffers incoming data while the keeper is paused.

package hosttest

import (
	"bytes"
	"context"
	"net"
	"sync"
	"syscall"
)

type socket struct {
	conns  chan net.Conn
	closed chan struct{}
	hidden string // a capability of the keeper that the socket hides from the link

	mu    sync.Mutex
	awake chan struct{} // closed unless the keeper hangs
}

func newSocket(hidden string) *socket {
	s := &socket{hidden: hidden, conns: make(chan net.Conn), closed: make(chan struct{}), awake: make(chan struct{})}
	close(s.awake)
	return s
}

func (s *socket) hang(hung bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-s.awake:
		if hung {
			s.awake = make(chan struct{})
		}
	default:
		if !hung {
			close(s.awake)
		}
	}
}

func (s *socket) dial(ctx context.Context) (net.Conn, error) {
	link, linkEnd := net.Pipe()
	keeper, keeperEnd := net.Pipe()
	select {
	case s.conns <- keeper:
		go s.relay(linkEnd, keeperEnd) // Each relay stops when either side closes the connection.
		go s.relay(keeperEnd, linkEnd)
		return link, nil
	case <-s.closed:
		return nil, syscall.ECONNREFUSED
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// relay copies bytes from one connection to the other, and pauses while the keeper is hung.
func (s *socket) relay(from, to net.Conn) {
	buffered := make(chan []byte, 256)
	go func() {
		defer close(buffered)
		for buffer := make([]byte, 32<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			buffered <- append([]byte(nil), buffer[:n]...)
		}
	}()
	defer to.Close()
	for part := range buffered {
		if s.hidden != "" {
			part = bytes.ReplaceAll(part, []byte(`"`+s.hidden+`"`), []byte(`"hidden"`))
		}
		s.mu.Lock()
		awake := s.awake
		s.mu.Unlock()
		select {
		case <-awake:
			_, _ = to.Write(part) // The error is ignored, because the relay in the other direction notices that the reader has gone and tells the writer.
		case <-s.closed:
		}
	}
}

func (s *socket) Accept() (net.Conn, error) {
	select {
	case conn := <-s.conns:
		return conn, nil
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

func (s *socket) Close() error   { close(s.closed); return nil }
func (s *socket) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "keeper"} }
