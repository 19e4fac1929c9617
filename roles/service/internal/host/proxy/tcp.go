// Passing the bytes of a connection on unread, for a service whose protocol is tcp.

package proxy

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// idleAfterSwitch is how long a connection to a process that no longer serves may be silent before it is closed. Some
// servers would otherwise wait for their clients' pools before they stop.
const idleAfterSwitch = time.Second

// sortingListener gives an HTTP server only the connections that arrive while the service speaks HTTP. A port stays open
// from one revision to the next, and the protocol may change between them.
type sortingListener struct {
	net.Listener
	router *Router
	open   *atomic.Int64 // counts the connections that are passed on
}

func (l sortingListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil || l.router.route.Load().Protocol != model.ProtocolTCP {
			return conn, err
		}
		l.open.Add(1)
		go func() { // Server.Drain waits for it
			defer l.open.Add(-1)
			l.router.serveTCP(conn)
		}()
	}
}

// serveTCP closes the connection without a byte if no process takes it within holdLimit.
func (r *Router) serveTCP(client net.Conn) {
	defer client.Close()
	if !r.admitsConnection(client.RemoteAddr().String()) {
		return
	}
	for limit := time.After(holdLimit); ; {
		now := r.route.Load()
		if b := now.backend; b != nil {
			if service, err := net.DialTimeout("tcp", b.address, holdLimit); err == nil {
				defer service.Close()
				r.join(client, service, b)
				return
			}
		} else if !now.Hold {
			return
		}
		select {
		case <-now.replaced:
		case <-limit:
			return
		}
	}
}

// join copies in both directions until both have ended, or until the connection is idle and b no longer serves.
func (r *Router) join(client, service net.Conn, b *Backend) {
	var moved atomic.Bool
	var copying sync.WaitGroup
	closeBoth := func() { _, _ = client.Close(), service.Close() }
	for to, from := range map[net.Conn]net.Conn{client: service, service: client} {
		copying.Go(func() {
			_, err := io.Copy(notingWriter{to, &moved}, from)
			if half, ok := to.(interface{ CloseWrite() error }); err != nil || !ok || half.CloseWrite() != nil {
				closeBoth()
			}
		})
	}
	ended := make(chan struct{})
	go func() { copying.Wait(); close(ended) }()
	for now := r.route.Load(); ; now = r.route.Load() {
		var idle <-chan time.Time
		moved.Store(false)
		if now.backend != b {
			idle = time.After(idleAfterSwitch)
		}
		select {
		case <-ended:
			return
		case <-now.replaced:
		case <-idle:
			if !moved.Load() {
				closeBoth()
			}
		}
	}
}

// notingWriter records that bytes have passed.
type notingWriter struct {
	to    io.Writer
	moved *atomic.Bool
}

func (w notingWriter) Write(p []byte) (int, error) {
	w.moved.Store(true)
	return w.to.Write(p)
}
