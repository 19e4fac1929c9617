// Package link keeps an agent connected to one of the daemons. It sends the heartbeats and reports of a [Leases], and
// passes the daemon's messages on to it.
package link

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/forgeyard/forgeyard/roles/internal/redial"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport"
)

// Link is the agent's connection to the fleet. It outlives the connections to single daemons.
type Link struct {
	cfg Config

	mu      sync.Mutex
	current *session      // nil while no daemon is connected
	changed chan struct{} // closed when current changes
}

// New returns a link that is down until Run is called.
func New(cfg Config) *Link {
	cfg.Resolve = redial.Remembering(cfg.Resolve)
	return &Link{cfg: cfg, changed: make(chan struct{})}
}

// Run connects to one daemon after another until ctx is done.
func (l *Link) Run(ctx context.Context, leases Leases) {
	daemons := redial.Config{Endpoints: l.cfg.Endpoints, Resolve: l.cfg.Resolve, Logger: l.cfg.Logger}
	if quic, ok := l.cfg.Dialer.(wire.QUIC); ok {
		daemons.Ask = func(ctx context.Context, address string) (transport.Condition, error) {
			return quic.Endpoint.AskCondition(ctx, address, transport.FamilyAgent)
		}
	}
	redial.Keep(ctx, daemons, func(ctx context.Context, endpoint string) (bool, error) { return l.connect(ctx, endpoint, leases) })
}

// connect dials one endpoint and serves the connection until it breaks. served reports whether the daemon sent Welcome.
func (l *Link) connect(ctx context.Context, endpoint string, leases Leases) (served bool, err error) {
	dialCtx, done := context.WithTimeout(ctx, l.cfg.Timing.Request)
	defer done()
	uplink, err := l.cfg.Dialer.Dial(dialCtx, endpoint)
	if err != nil {
		return false, fmt.Errorf("dial: %w", err)
	}
	defer uplink.Close()
	known := leases.Known()
	welcome, err := l.greet(dialCtx, uplink, known)
	if err != nil {
		return false, err
	}
	_, lost := partition(known, welcome.Keep)
	leases.Drop(lost)
	leases.SetDraining(welcome.Drain)
	defer leases.Disconnected()

	s := newSession(l.cfg, endpoint, uplink, welcome, leases)
	l.setCurrent(s)
	defer l.setCurrent(nil)
	l.cfg.Logger.Info("linked to a daemon", "endpoint", endpoint, "node", welcome.Node, "link", welcome.Link)
	return true, s.serve(ctx)
}

// greet sends the Hello message, which lists the leases that the agent knows about. It returns the
// daemon's Welcome reply, which says which of them the agent still holds.
func (l *Link) greet(ctx context.Context, uplink wire.Link, known []string) (wire.Welcome, error) {
	hello := l.cfg.Hello
	hello.Protocol, hello.Known = wire.ProtocolVersion, known
	if err := uplink.Send(ctx, wire.Message{Hello: &hello}); err != nil {
		return wire.Welcome{}, fmt.Errorf("hello: %w", err)
	}
	m, err := uplink.Receive(ctx)
	switch {
	case err != nil:
		return wire.Welcome{}, fmt.Errorf("hello: %w", err)
	case m.Goodbye != nil:
		return wire.Welcome{}, fmt.Errorf("hello refused: %s", m.Goodbye.Reason)
	case m.Welcome == nil || m.Welcome.TTL <= l.cfg.Timing.Margin || m.Welcome.Every <= 0:
		return wire.Welcome{}, errors.New("hello: the daemon did not reply with a valid Welcome")
	}
	return *m.Welcome, nil
}

func (l *Link) setCurrent(s *session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current = s
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *Link) state() (current *session, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current, l.changed
}

// Up reports whether a daemon is connected.
func (l *Link) Up() bool {
	s, _ := l.state()
	return s != nil
}

// Await waits until a daemon is connected, and returns the connection.
func (l *Link) Await(ctx context.Context) (wire.Uplink, error) {
	for {
		s, changed := l.state()
		if s != nil {
			return s.uplink, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// ReportNow sends new reports without waiting for the next retry. A new connection sends all reports anyway.
func (l *Link) ReportNow() {
	if s, _ := l.state(); s != nil {
		wake(s.reportWake)
	}
}

// BeatNow sends a heartbeat immediately.
func (l *Link) BeatNow() {
	if s, _ := l.state(); s != nil {
		wake(s.beatWake)
	}
}

func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
