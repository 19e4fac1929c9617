// This file runs the HTTP server of a public port, and stops it without failing a request.

package edge

import (
	"context"
	"io"
	"log"
	"net"
	"net/http"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// These limits apply to the HTTP and HTTPS ports that domains share. An environment's own `listen` port has more generous limits.
const (
	headerTimeout  = 10 * time.Second // also limits the TLS handshake
	maxHeaderBytes = 64 << 10
)

// Server serves one port.
type Server struct {
	listener net.Listener
	http     *http.Server
	served   chan struct{}
	leaving  atomic.Bool
	conns    atomic.Int64
	requests atomic.Int64 // the number of open requests, including WebSockets and TCP connections, which the HTTP server does not track
}

// Service is an environment that has a port of its own.
type Service interface {
	http.Handler
	// SpeaksTCP reports whether new connections go to ServeTCP instead of an HTTP server.
	SpeaksTCP() bool
	// ServeTCP serves a connection and closes it.
	ServeTCP(net.Conn)
}

// ServeSites starts the server of the HTTP or HTTPS port that all domains share.
func ServeSites(listener net.Listener, port routes.PortName, sites *Sites) *Server {
	s := newServer(listener, sites.host, sites)
	s.http.ReadHeaderTimeout, s.http.MaxHeaderBytes = headerTimeout, maxHeaderBytes
	listener = balancedListener{listener, sites.host, port}
	if port == routes.HTTPSPort {
		s.http.TLSConfig, listener = sites.tlsConfig(&s.requests), helloListener{listener, sites.host}
	}
	go s.serve(listener)
	return s
}

// ServeService starts the HTTP server for a port that belongs to a single environment.
func ServeService(listener net.Listener, port routes.PortName, host *Host, service Service) *Server {
	s := newServer(listener, host, service)
	s.http.Protocols = new(http.Protocols)
	s.http.Protocols.SetHTTP1(true)
	s.http.Protocols.SetUnencryptedHTTP2(true) // gRPC clients need HTTP/2 without TLS.
	go s.serve(balancedListener{sortingListener{listener, service, &s.requests}, host, port})
	return s
}

func newServer(listener net.Listener, host *Host, handler http.Handler) *Server {
	s := &Server{listener: listener, served: make(chan struct{})}
	s.http = &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if req.ProtoMajor == 2 {
				growStack()
			}
			s.requests.Add(1)
			defer s.requests.Add(-1)
			sheds := s.leaving.Load() || host.ShedsClients() || host.Relay().ComesThroughStoppingHost(req)
			if sheds && req.Header.Get("Upgrade") == "" {
				w.Header().Set("Connection", "close") // over HTTP/2, net/http turns this header into a GOAWAY
			}
			handler.ServeHTTP(w, req)
		}),
		ConnState: s.countConnection, ReadHeaderTimeout: time.Minute,
		ErrorLog:                     log.New(io.Discard, "", 0), // Discard the log, because its errors come from scanners and from clients that disconnect.
		DisableGeneralOptionsHandler: true,                       // pass "OPTIONS *" on to the service
		IdleTimeout:                  15 * time.Minute,           // longer than a balancer's idle timeout, so that the balancer closes first
	}
	return s
}

// serve serves HTTP or HTTPS until the listener is closed.
func (s *Server) serve(listener net.Listener) {
	defer close(s.served)
	if s.http.TLSConfig == nil {
		_ = s.http.Serve(listener)
	} else {
		_ = s.http.ServeTLS(batchingListener{listener}, "", "")
	}
}

// growStack enlarges a new goroutine's stack once, while few frames have to be copied. HTTP/2 starts a goroutine for each
// request, and growing its stack step by step took a tenth of the proxy's CPU time.
//
//go:noinline
func growStack() {
	var frame [8 << 10]byte
	runtime.KeepAlive(&frame)
}

func (s *Server) countConnection(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		s.conns.Add(1)
	case http.StateClosed, http.StateHijacked:
		s.conns.Add(-1)
	}
}

// Close stops accepting. Open connections continue, and each ends after its next answer.
func (s *Server) Close() {
	s.leaving.Store(true)
	_ = s.listener.Close()
	<-s.served
}

// Drain waits for open requests after Close, and aborts those that still run when ctx is done.
// Idle connections stay open for the duration grace, because closing one would fail a request that the client has just sent.
func (s *Server) Drain(ctx context.Context, grace time.Duration) {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	await := func(done func() bool) {
		for !done() && ctx.Err() == nil {
			<-tick.C
		}
	}
	began := time.Now()
	await(func() bool { return s.conns.Load() == 0 || time.Since(began) >= grace })
	if s.http.Shutdown(ctx) != nil {
		_ = s.http.Close()
	}
	await(func() bool { return s.requests.Load() == 0 })
}

// sortingListener passes a connection to the HTTP server if the service currently speaks HTTP, and otherwise forwards it as plain TCP.
// A port stays open from one revision to the next, and the protocol may change between them.
type sortingListener struct {
	net.Listener
	service Service
	open    *atomic.Int64 // counts the open connections that are forwarded as plain TCP
}

func (l sortingListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil || !l.service.SpeaksTCP() {
			return conn, err
		}
		l.open.Add(1)
		go func() { // Server.Drain waits for this goroutine.
			defer l.open.Add(-1)
			l.service.ServeTCP(conn)
		}()
	}
}
