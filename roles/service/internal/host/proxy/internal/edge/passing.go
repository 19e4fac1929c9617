// This file finds the connections and requests that belong to a site on another host, and hands them to package relay.

package edge

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/relay"
)

// directoryDelay is how much later than a site's own host another host may learn of a new name.
const directoryDelay = 5 * time.Second

var errPassedOn = errors.New("the connection was passed to another host")

// helloListener wraps the connections of the HTTPS port, if this host has sites to pass on.
type helloListener struct {
	net.Listener
	host *Host
}

func (l helloListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil || len(l.host.Relay().Sites()) == 0 {
		return conn, err
	}
	return &helloConn{Conn: conn}, nil
}

// helloConn keeps the bytes that crypto/tls reads until it knows the server name. The ClientHello is therefore parsed
// only once, in however many packets it arrives.
type helloConn struct {
	net.Conn
	hello   []byte
	decided bool
	// passed is set once package relay owns the connection. The HTTP server can then neither write to it nor close it.
	passed atomic.Bool
}

func (c *helloConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !c.decided {
		c.hello = append(c.hello, p[:n]...)
	}
	return n, err
}

func (c *helloConn) Write(p []byte) (int, error) {
	if c.passed.Load() {
		return 0, errPassedOn
	}
	return c.Conn.Write(p)
}

func (c *helloConn) Close() error {
	if c.passed.Load() {
		return nil
	}
	return c.Conn.Close()
}

// passTLS takes a connection away from the HTTP server if its server name belongs to another host. It then returns an
// error, which ends the local handshake. open counts the connection for as long as it lasts.
func (ss *Sites) passTLS(hello *tls.ClientHelloInfo, open *atomic.Int64) error {
	batching, _ := hello.Conn.(batchingConn)
	c, isRecorded := batching.Conn.(*helloConn)
	if !isRecorded {
		return nil
	}
	read := c.hello
	c.hello, c.decided = nil, true
	s := ss.names.Load().find(hello.ServerName)
	if _, wasPassed := c.LocalAddr().(relay.Sender); wasPassed || s == nil || s.elsewhere == nil {
		return nil
	}
	c.passed.Store(true)
	_ = c.SetDeadline(time.Time{}) // This fails only if the connection is closed, which PassTLS notices.
	open.Add(1)
	go func() { // Server.Drain waits for this goroutine.
		defer open.Add(-1)
		s.elsewhere.PassTLS(c.Conn, read)
	}()
	return errPassedOn
}

// passRequest answers a request for a site that runs on another host. It reports false if this host must serve the
// request after all, because the sender already takes it for the site's host.
func (ss *Sites) passRequest(w http.ResponseWriter, req *http.Request, s *Site) bool {
	_, wasPassed := relay.SenderOf(req)
	switch {
	case wasPassed && s.Handler != nil:
		return false
	case req.TLS != nil:
		// The site has moved since the handshake, or the browser reuses another site's connection.
		if ss.names.Load().find(req.TLS.ServerName) == s {
			w.Header().Set("Connection", "close")
		}
		http.Error(w, "this site needs a new connection", http.StatusMisdirectedRequest)
	case wasPassed: // The hosts' tables differ for a moment. Passing the request again could make a loop.
		w.Header().Set("Retry-After", "1")
		http.Error(w, "this site is moving to another host", http.StatusServiceUnavailable)
	default:
		s.elsewhere.ServeHTTP(w, req)
	}
	return true
}

// awaitName waits briefly for an unknown name to appear, and returns its site or nil. A certificate is ordered as soon
// as the name's own hosts serve it, and a refused challenge would delay it by minutes.
func (ss *Sites) awaitName(req *http.Request) *Site {
	limit := time.After(directoryDelay)
	for {
		select {
		case <-time.After(50 * time.Millisecond):
			if s := ss.names.Load().find(req.Host); s != nil {
				return s
			}
		case <-limit:
			return nil
		case <-req.Context().Done():
			return nil
		}
	}
}
