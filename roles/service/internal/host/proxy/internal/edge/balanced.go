// This file handles two inputs from load balancers that net/http would reject at the start of a
// connection: a PROXY protocol header, and a readiness check without a Host header.

package edge

import (
	"bufio"
	"bytes"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/relay"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// balancedListener wraps the connections that may come from a balancer. It reads nothing, so a silent peer delays no other.
type balancedListener struct {
	net.Listener
	host *Host
	port routes.PortName
}

func (l balancedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	unlisted := !l.host.isSender(conn.RemoteAddr())
	if !unlisted || l.port.Shared() && l.host.Relay().HasHosts() {
		conn = &proxiedConn{Conn: conn, host: l.host, unlisted: unlisted}
	}
	return &checkedConn{Conn: conn, host: l.host, port: l.port}, nil
}

// isSender reports whether the setting proxy_protocol lets a peer state a visitor's address. A wide range does not
// cover the fleet's own containers, which connect from a bridge of this host or from another host's address.
func (h *Host) isSender(peer net.Addr) bool {
	tcp, isTCP := peer.(*net.TCPAddr)
	if !isTCP {
		return false
	}
	ip := tcp.AddrPort().Addr().Unmap().WithZone("")
	return slices.ContainsFunc(h.Trust().senders, func(listed netip.Prefix) bool {
		if !listed.Contains(ip) || listed.IsSingleIP() {
			return listed.Contains(ip)
		}
		isStrayContainer := h.HasContainer(ip) && !h.HasContainer(listed.Addr())
		return !isStrayContainer && !h.Relay().IsHost(ip)
	})
}

// proxiedConn is a connection that may begin with a PROXY header, from a balancer or from another host. The header is
// optional, because many balancers send none with their checks.
type proxiedConn struct {
	net.Conn
	host     *Host
	unlisted bool         // the peer is no balancer, so only a header that a host has signed counts
	sender   relay.Sender // the host that has passed the connection on, or ""
	relayed  bool         // the PROXY header has supplied a client's address
	once     sync.Once
	visitor  net.Addr
	buffered *bufio.Reader // holds the bytes that were read beyond the header
	err      error
}

// readHeader reads the PROXY protocol header. It runs before the HTTP server sets any deadline, because the server first asks for the remote address.
func (c *proxiedConn) readHeader() {
	const bufferSize = 256 // the longest header of version 1 has 107 bytes
	c.visitor, c.buffered = c.Conn.RemoteAddr(), bufio.NewReaderSize(c.Conn, bufferSize)
	_ = c.SetReadDeadline(time.Now().Add(headerTimeout)) // The error is ignored, because in that case the read below fails too.
	defer c.SetReadDeadline(time.Time{})
	first, err := c.buffered.Peek(1)
	began := err == nil // Note whether any byte has arrived, because a load balancer's TCP health check sends nothing.
	if began && c.unlisted && first[0] != proxyproto.SIGV2[0] {
		return
	}
	header, err := proxyproto.Read(c.buffered)
	if err == nil {
		err = c.verify(header)
	}
	switch {
	case errors.Is(err, proxyproto.ErrNoProxyProtocol):
	case err != nil:
		c.err = err
		if began {
			c.host.refuseHeader(c.Conn.RemoteAddr())
		}
		_ = c.Close()
	case header.Command.IsProxy(): // Use only a header with the PROXY command, because the addresses of a LOCAL header must be ignored.
		if source, ok := header.SourceAddr.(*net.TCPAddr); ok {
			c.visitor, c.relayed = source, true
		}
	}
}

// verify refuses a header whose sender may not state a visitor's address, and notes a sender that is a host.
func (c *proxiedConn) verify(header *proxyproto.Header) error {
	sender, claimsHost := c.host.Relay().Verify(header)
	if sender == "" && (claimsHost || c.unlisted) {
		return errors.New("the PROXY header comes neither from a balancer nor from a host")
	}
	c.sender = sender
	return nil
}

// RemoteAddr returns the client address from the PROXY header, or else the address of the peer.
func (c *proxiedConn) RemoteAddr() net.Addr {
	c.once.Do(c.readHeader)
	return c.visitor
}

// LocalAddr returns no address for a connection that a load balancer has relayed, because the client connected to the balancer and not to this port.
func (c *proxiedConn) LocalAddr() net.Addr {
	c.once.Do(c.readHeader)
	switch {
	case c.sender != "":
		return c.sender
	case c.relayed:
		return &net.TCPAddr{}
	}
	return c.Conn.LocalAddr()
}

func (c *proxiedConn) Read(p []byte) (int, error) {
	c.once.Do(c.readHeader)
	switch {
	case c.err != nil:
		return 0, c.err
	case c.buffered.Buffered() > 0:
		return c.buffered.Read(p)
	}
	return c.Conn.Read(p)
}

// CloseWrite closes the sending side of the underlying connection.
func (c *proxiedConn) CloseWrite() error { return closeWrite(c.Conn) }

// checkedConn lets load balancers check readiness without sending a Host header. net/http rejects such an
// HTTP/1.1 request with 400 before any handler runs. So if a connection's first request is a readiness check,
// checkedConn rewrites it to HTTP/1.0. It also counts the PROXY protocol headers that the server will refuse.
type checkedConn struct {
	net.Conn
	host  *Host
	port  routes.PortName
	begun bool
}

func (c *checkedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.begun {
		return n, err
	}
	c.begun = true
	if bytes.HasPrefix(p[:n], []byte("PROXY ")) || bytes.HasPrefix(p[:n], proxyproto.SIGV2) {
		c.host.refuseHeader(c.RemoteAddr())
	}
	if c.port != routes.HTTPPort {
		return n, err
	}
	line, rest, _ := bytes.Cut(p[:n], []byte("\r"))
	if bytes.HasSuffix(line, []byte(" "+model.ReadyPath+" HTTP/1.1")) && !bytes.Contains(bytes.ToLower(rest), []byte("\nhost:")) {
		line[len(line)-1] = '0'
	}
	return n, err
}

// CloseWrite shuts down the writing side of the underlying connection.
func (c *checkedConn) CloseWrite() error { return closeWrite(c.Conn) }

func closeWrite(conn net.Conn) error {
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
