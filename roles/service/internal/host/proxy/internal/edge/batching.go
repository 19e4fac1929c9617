// This file combines the small writes of concurrent HTTP/2 responses on one connection into fewer system calls.

package edge

import (
	"net"
	"runtime"
)

// batchedBelow is the size below which writes are combined. It equals the size of net/http's buffer
// for HTTP/2 frames. Combining larger writes would gain nothing.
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

// batchingConn calls runtime.Gosched after each small write, so that HTTP/2 responses are batched. Other handlers then queue their frames before
// Write returns, and those frames share the next TLS record and system call. The written data is not delayed, because it has already been sent.
type batchingConn struct{ net.Conn }

func (c batchingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if n < batchedBelow {
		runtime.Gosched()
	}
	return n, err
}
