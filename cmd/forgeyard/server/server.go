// Package server implements the daemon's HTTP server. It mounts other packages' routes on the API's listener and on the
// administration socket, and applies authentication, authorization and limits before a request reaches its handler.
// DESIGN.md gives their order.
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/visitor"
	"github.com/forgeyard/forgeyard/fsm"
)

// These are the server's timeouts and limits.
const (
	HeaderTimeout = 5 * time.Second  // the timeout for receiving a request's header
	ReadTimeout   = 30 * time.Second // the timeout for receiving a whole request, or between two reads of an upload
	// WriteTimeout is the timeout for handling a request; for an upload, it counts from the last byte and is extended by access.StoreTime.
	WriteTimeout  = 60 * time.Second
	StreamTimeout = 10 * time.Second       // the timeout of one write to a stream's client
	StreamEnd     = 500 * time.Millisecond // the timeout of a stream's last write during shutdown
	IdleTimeout   = 2 * time.Minute        // how long a connection may be idle between requests
	MaxHeader     = 32 << 10               // bytes
	MaxUploads    = 16                     // concurrent uploads; verifying one may need 100 MiB
	MaxStreams    = 2048                   // concurrent streams of events, logs and outputs
	StopTimeout   = 5 * time.Second        // how long running requests may continue during shutdown
	LastBytes     = 200 * time.Millisecond // how long clients get to receive the last responses during shutdown
)

// Small uploads have a separate concurrency limit, maxSmallUploads instead of MaxUploads. An upload
// qualifies if it is under smallUpload bytes and is stored without being parsed.
const (
	smallUpload     = 1 << 20
	maxSmallUploads = 128
)

// ErrNotLoopback (FY-API-010) means that the API's address can be reached from other machines, in plain text.
var ErrNotLoopback = &access.Fault{
	Status: http.StatusForbidden, Code: "FY-API-010", Message: "without TLS the API listens on loopback only",
	Hint: "submitting a run is remote code execution; set api.tls, or use 127.0.0.1 and an SSH tunnel, or the administration socket",
}

// Config configures a Server. At least one of Listen and Admin must be set.
type Config struct {
	Listen     net.Listener // TCP; on a loopback address unless Access has an identity
	Admin      net.Listener // the administration socket, see ListenAdmin
	Access     Access       // how callers on Listen prove who they are
	Routes     []access.Route
	Custom     []access.Permission    // further permissions that routes may name
	Private    []access.Route         // further routes, on the administration socket alone
	Ready      *Checks                // the checks of /readyz; if nil, the server is always ready
	Collectors []prometheus.Collector // further metrics for /metrics, each given CollectTimeout
	Version    model.Version
	MaxBody    int64 // the maximum size of a request body in bytes; 0 means access.MaxBody
	Logger     *slog.Logger
	Now        func() time.Time

	Sickness    func() string          // returns why clients should prefer another daemon, or "" if this one is healthy; may be nil
	Maintenance func() fsm.Maintenance // returns the cluster's maintenance state, which is checked against Route.Activity; nil forbids nothing
	// Idle returns why the daemon serves only the cluster's routes for now, or nil if it serves all. It may be nil.
	Idle func() error
	// Audit receives the records of routes that set Route.Audit, without node and epoch. If it is nil, nothing is recorded.
	Audit cluster.Audit

	// Confirmation, if set, is called before a request that changes the database. It returns a check,
	// which runs just before a successful response is sent. If the check fails, its error is sent instead.
	Confirmation func() func(context.Context) error
}

// Server serves until Close.
type Server struct {
	cfg      Config
	origin   *http.CrossOriginProtection
	metrics  *Metrics
	shared   []access.Route // routes served on both the TCP listener and the admin socket
	handler  http.Handler   // serves the TCP listener
	internal http.Handler   // serves ServeInternal
	admin    http.Handler   // serves the administration socket
	servers  []*http.Server
	wait     sync.WaitGroup
	failed   chan error
	uploads  chan struct{} // a semaphore for uploads
	small    chan struct{} // a semaphore for small uploads
	streams  chan struct{} // a semaphore for streams

	stopping context.Context // canceled when Close begins, which stops the streams
	stop     context.CancelFunc
	active   active
	inFlight inFlight
	guesses  visitor.Guesses
}

// New checks the configuration and builds the mux. It rejects conflicting routes, routes that are unintentionally
// public, and plain HTTP on an address other than loopback.
func New(cfg Config) (*Server, error) {
	if cfg.Listen == nil && cfg.Admin == nil {
		return nil, errors.New("server: Config.Listen or Config.Admin must be set")
	}
	if cfg.Listen != nil && cfg.Access.Identity == nil {
		tcp, ok := cfg.Listen.Addr().(*net.TCPAddr)
		if ok && !tcp.IP.IsLoopback() {
			return nil, ErrNotLoopback.Because("the API listens on %s, which is not a loopback address, without TLS", tcp)
		}
	}
	if cfg.MaxBody == 0 {
		cfg.MaxBody = access.MaxBody
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Ready == nil {
		cfg.Ready = NewChecks(cfg.Now)
	}
	metrics, err := NewMetrics(cfg.Version, cfg.Logger, cfg.Collectors...)
	if err != nil {
		return nil, err
	}
	s := &Server{
		cfg: cfg, origin: http.NewCrossOriginProtection(), metrics: metrics, failed: make(chan error, 2),
		uploads: make(chan struct{}, MaxUploads), small: make(chan struct{}, maxSmallUploads), streams: make(chan struct{}, MaxStreams),
	}
	s.stopping, s.stop = context.WithCancel(context.Background())
	s.shared = append(s.own(), cfg.Routes...)
	if s.handler, err = s.mount(s.shared, true); err != nil {
		return nil, err
	}
	if s.admin, err = s.mount(append(slices.Clone(s.shared), cfg.Private...), false); err != nil {
		return nil, err
	}
	s.internal = s.mountInternal(s.shared)
	return s, nil
}

// Routes returns the server's routes. The shared ones are served on both the TCP listener and the
// administration socket, and the private ones only on the socket.
func (s *Server) Routes() (shared, private []access.Route) {
	return slices.Clone(s.shared), slices.Clone(s.cfg.Private)
}

// Start starts serving. If a listener fails later, Failed reports the error.
func (s *Server) Start() {
	if s.cfg.Listen != nil {
		s.serve(s.cfg.Listen, s.wrap(s.handler, true), true)
	}
	if s.cfg.Admin != nil {
		s.serve(s.cfg.Admin, s.wrap(s.admin, false), false)
	}
}

// Failed receives an error when a listener stopped on its own.
func (s *Server) Failed() <-chan error { return s.failed }

func (s *Server) serve(l net.Listener, h http.Handler, web bool) {
	srv := &http.Server{
		Handler: h, ReadHeaderTimeout: HeaderTimeout, ReadTimeout: ReadTimeout, WriteTimeout: WriteTimeout,
		// Give net/http twice our header limit, so that our middleware rejects oversized headers first.
		// net/http would reject them without a JSON error body.
		IdleTimeout: IdleTimeout, MaxHeaderBytes: 2 * MaxHeader,
		ErrorLog: slog.NewLogLogger(s.cfg.Logger.Handler(), slog.LevelDebug),
	}
	run := srv.Serve
	if id := s.cfg.Access.Identity; web && id != nil {
		srv.TLSConfig = id.ServerTLS()
		run = func(l net.Listener) error { return srv.ServeTLS(l, "", "") }
	}
	s.servers = append(s.servers, srv)
	s.wait.Go(func() {
		if err := run(l); !errors.Is(err, http.ErrServerClosed) {
			s.failed <- fmt.Errorf("serve %s: %w", l.Addr(), err)
		}
	})
}
