// This file forwards the bytes of a connection to a service whose protocol is tcp.

package upstream

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// idleAfterSwitch is the idle timeout for TCP connections to an old process, once traffic has switched to a
// new one. Without it, some servers would not shut down until every client had closed its pooled connections.
const idleAfterSwitch = time.Second

// ServeTCP forwards a connection, which the caller closes. It sends nothing if no process takes it within routes.HoldLimit.
func (u *Upstream) ServeTCP(client net.Conn) {
	for limit := time.After(routes.HoldLimit); ; {
		now := u.route.Load()
		if b := now.backend; b != nil {
			if service, err := net.DialTimeout("tcp", b.address, routes.HoldLimit); err == nil {
				defer service.Close()
				u.join(client, service, b)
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

// join copies bytes both ways between the client and the service, until both directions are closed.
// Once backend b has been replaced, it also returns as soon as the connection is idle.
func (u *Upstream) join(client, service net.Conn, b *backend) {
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
	for now := u.route.Load(); ; now = u.route.Load() {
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

// notingWriter is a writer that sets a flag whenever data is written through it.
type notingWriter struct {
	to    io.Writer
	moved *atomic.Bool
}

func (w notingWriter) Write(p []byte) (int, error) {
	w.moved.Store(true)
	return w.to.Write(p)
}
