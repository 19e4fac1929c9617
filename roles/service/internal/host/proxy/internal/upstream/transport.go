// This file makes the connections to a process.

package upstream

import (
	"context"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// NewTransport returns a transport for one backend.
func NewTransport(protocol model.Protocol) *http.Transport {
	dialer, protocols := &net.Dialer{Timeout: 5 * time.Second}, new(http.Protocols)
	protocols.SetHTTP1(protocol != model.ProtocolH2C)
	protocols.SetUnencryptedHTTP2(protocol == model.ProtocolH2C)
	return &http.Transport{
		Protocols: protocols,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &serviceConn{Conn: conn, closed: make(chan struct{})}, nil
		},
		DisableCompression:  true,
		MaxIdleConnsPerHost: 1024,
		// This timeout is below the keep-alive of common servers (gunicorn: 2 s), so the proxy closes first.
		// A POST that is sent just as the server closes the connection could not be retried.
		IdleConnTimeout:       1500 * time.Millisecond,
		ExpectContinueTimeout: time.Second,
	}
}

// transportFor returns a transport that obeys a route's settings.
func (u *Upstream) transportFor(route routes.Route) http.RoundTripper {
	if u.cfg.Transport != nil {
		return u.cfg.Transport
	}
	t := NewTransport(route.Protocol)
	t.ResponseHeaderTimeout = time.Duration(route.Settings.Timeout)
	keep := route.Settings.KeepAlive
	t.DisableKeepAlives = keep != nil && !*keep
	if route.Protocol == model.ProtocolH2C {
		return newH2CTransport(t)
	} else if keep != nil {
		return t
	}
	return newReusingTransport(t, func() {
		u.cfg.Journal.Note(route.Version, "the process closes its connections without sending Connection: close; from now on each request gets a new one")
	})
}

// serviceConn is a connection to a service's process. It handles a process that responds before an
// upload is complete, for example with 413, and then closes the connection.
type serviceConn struct {
	net.Conn
	closed chan struct{}
	once   sync.Once
}

// Write holds back a write error until the HTTP transport has finished reading and closed the connection. The
// service may already have sent a response, and the transport would discard it if it saw the write error first.
func (c *serviceConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil {
		<-c.closed
	}
	return n, err
}

func (c *serviceConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// CloseWrite passes on the half close of an upgraded connection.
func (c *serviceConn) CloseWrite() error { return c.Conn.(*net.TCPConn).CloseWrite() }
