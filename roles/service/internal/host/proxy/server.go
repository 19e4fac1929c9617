// The HTTP server of a public port: its limits, and how it ends without failing a request.

package proxy

import (
	"context"
	"io"
	"log"
	"net"
	"net/http"
	"runtime"
	"strconv"
	"sync/atomic"
	"time"
)

// The limits of the domains' ports. A `listen` keeps those that it has always had.
const (
	headerTimeout  = 10 * time.Second // also of the TLS handshake
	maxHeaderBytes = 64 << 10
)

// Server serves one port.
type Server struct {
	listener net.Listener
	http     *http.Server
	served   chan struct{}
	leaving  atomic.Bool
	conns    atomic.Int64
	requests atomic.Int64 // with WebSockets and TCP connections, which the HTTP server does not know
}

// Serve starts a server. Redirects lead to securePort.
func (h *Hub) Serve(listener net.Listener, portName PortName, securePort int) *Server {
	s, handler := &Server{listener: listener, served: make(chan struct{})}, h.Handler(portName)
	s.http = &http.Server{
		Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if req.ProtoMajor == 2 {
				growStack()
			}
			s.requests.Add(1)
			defer s.requests.Add(-1)
			if (s.leaving.Load() || h.shedsClients()) && req.Header.Get("Upgrade") == "" {
				w.Header().Set("Connection", "close") // HTTP/2 sends GOAWAY for it
			}
			handler.ServeHTTP(w, req)
		}),
		BaseContext: func(net.Listener) context.Context {
			return context.WithValue(context.Background(), httpsPort{}, strconv.Itoa(securePort))
		},
		ConnState: s.countConnection, ReadHeaderTimeout: time.Minute,
		ErrorLog:                     log.New(io.Discard, "", 0), // scanners, and clients that go away
		DisableGeneralOptionsHandler: true,                       // the service answers OPTIONS *
		IdleTimeout:                  15 * time.Minute,           // longer than balancers keep theirs, so that they are the ones who close
	}
	if portName == HTTPPort || portName == HTTPSPort {
		s.http.ReadHeaderTimeout, s.http.MaxHeaderBytes = headerTimeout, maxHeaderBytes
	} else {
		listener = sortingListener{listener, h.Router(string(portName)), &s.requests}
		s.http.Protocols = new(http.Protocols)
		s.http.Protocols.SetHTTP1(true)
		s.http.Protocols.SetUnencryptedHTTP2(true) // for clients of gRPC
	}
	listener = balancedListener{Listener: listener, hub: h, port: portName}
	go func() {
		defer close(s.served)
		if portName != HTTPSPort {
			_ = s.http.Serve(listener) // it returns when the listener is closed
			return
		}
		s.http.TLSConfig = h.TLS()
		_ = s.http.ServeTLS(listener, "", "")
	}()
	return s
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

// Close stops accepting. Open connections go on, and each ends after its next answer.
func (s *Server) Close() {
	s.leaving.Store(true)
	_ = s.listener.Close()
	<-s.served
}

// Drain follows Close. It returns when the last request has ended, and cuts those off that outlast ctx. Idle connections
// stay for the time of grace, because closing one fails a request that is just on its way.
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
