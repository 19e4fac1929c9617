// This file combines the small writes of concurrent HTTP/2 responses on one connection into fewer system calls.

package edge

import (
	"net"
	"runtime"
)

// batchedBelow is the size of the buffer in which net/http collects frames. A larger write would gain nothing from being combined with others.
const batchedBelow = 4 << 10

// batchingListener wraps each connection in a batchingConn.
type batchingListener struct{ net.Listener }

func (l batchingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return batchingConn{conn}, nil
}

// batchingConn yields the processor after a small write. The HTTP/2 server queues frames while a write is in progress, so the
// handlers that run meanwhile share the next TLS record and system call. No byte that has been written is delayed.
type batchingConn struct{ net.Conn }

func (c batchingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if n < batchedBelow {
		runtime.Gosched()
	}
	return n, err
}
