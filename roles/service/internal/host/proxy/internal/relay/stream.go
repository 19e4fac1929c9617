// This file passes an HTTPS connection on without decrypting it.

package relay

import (
	"context"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// lingerLimit is how long a visitor may keep a connection open after the site's host has closed it.
const lingerLimit = 5 * time.Second

var buffers = sync.Pool{New: func() any { return new([32 << 10]byte) }}

// PassTLS passes a visitor's connection on until it ends, and closes it. hello holds the bytes that were read from it.
func (s *Site) PassTLS(visitor net.Conn, hello []byte) {
	defer visitor.Close()
	address, _ := netip.ParseAddrPort(visitor.RemoteAddr().String()) // A TCP connection has a valid address.
	host, err := s.connect(context.Background(), routes.HTTPSPort, address, hello)
	if err != nil {
		return
	}
	defer host.Close()
	var upload sync.WaitGroup
	upload.Go(func() { copyAndClose(host, visitor) })
	copyAndClose(visitor, host)
	_ = visitor.SetReadDeadline(time.Now().Add(lingerLimit)) // This fails only if the connection is closed.
	upload.Wait()
}

// copyAndClose copies one direction, and passes its end on. It leaves the other direction open, which may still carry
// the answer to an unfinished upload.
func copyAndClose(to, from net.Conn) {
	buffer := buffers.Get().(*[32 << 10]byte)
	defer buffers.Put(buffer)
	// The wrappers hide ReadFrom and WriteTo, which would allocate buffers of their own. Any error ends the direction.
	_, _ = io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{from}, buffer[:])
	if half, ok := to.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
		_ = to.Close()
	}
}
