// This file applies the orders that the proxy gets from the keeper, and sends events back to the keeper.

package proxy

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// idleGrace is how long an old proxy keeps idle connections open after an upgrade has replaced it. drainLimit is how long it continues to serve at all.
	idleGrace, drainLimit = 15 * time.Second, time.Hour
	// usageEvery is the shortest interval between two reports of usage to the keeper.
	usageEvery = 20 * time.Millisecond
)

// Server serves one port.
type Server interface {
	// Close stops accepting connections.
	Close()
	// Drain waits until all requests have finished or ctx is done. Idle connections stay open for the given grace period. Call Close first.
	Drain(ctx context.Context, grace time.Duration)
}

// Session is a proxy's connection to its keeper. All exported fields are required.
type Session struct {
	Proxy *Proxy
	// Orders carries one routes.Order on each line.
	Orders io.Reader
	// Events is where the proxy writes its messages to the keeper. Each Write carries exactly one routes.Event.
	Events io.Writer
	// Open starts serving a port. It receives the port's listening socket, which the keeper sends after the routes.Order.
	Open func(routes.PortName) (Server, error)

	servers  map[int64]Server
	draining sync.WaitGroup
	flushing sync.Mutex
}

// Run executes the keeper's orders. It returns when the keeper closes s.Orders. If the keeper has
// replaced this proxy with a new one, Run also returns once the last open request has finished.
func (s *Session) Run() (err error) {
	s.servers = map[int64]Server{}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go s.sendUsage(ctx)
	ended, retired := make(chan error, 1), make(chan struct{})
	go func() { ended <- s.obey(ctx, retired) }()
	drained := make(chan struct{})
	go func() { <-retired; s.draining.Wait(); close(drained) }()
	select {
	case err = <-ended:
	case <-drained:
		s.flush() // An upgrade has replaced this proxy. Report its last requests before exiting.
		return nil
	}
	select {
	case <-drained:
	case <-time.After(routes.ExitGrace):
	}
	return err
}

// obey applies the routing tables and port settings that the keeper sends, until the keeper exits. It
// closes the "retired" channel to signal that the proxy will open no more ports.
func (s *Session) obey(ctx context.Context, retired chan<- struct{}) error {
	retire := sync.OnceFunc(func() { close(retired) })
	defer retire()
	defer s.keepOnly(ctx, nil, 0)
	for in := json.NewDecoder(s.Orders); ; {
		var o routes.Order
		if in.Decode(&o) != nil {
			return nil
		}
		if o.Table != nil {
			if err := s.Proxy.host.Apply(o.Host); err != nil {
				return err
			}
			s.Proxy.Apply(o.Table)
		}
		switch o.Kind() {
		case routes.OrderFlush:
			s.flush()
		case routes.OrderServe:
			s.keepOnly(ctx, o.Ports, 0)
			if err := s.open(o.Ports); err != nil {
				return err
			}
		case routes.OrderRetire:
			s.keepOnly(ctx, nil, idleGrace)
			retire()
		}
		s.send(routes.Event{Ack: &routes.Ack{Seq: o.Seq, Busy: s.Proxy.Busy()}})
	}
}

func (s *Session) keepOnly(ctx context.Context, ports []routes.Port, grace time.Duration) {
	for id, server := range s.servers {
		if !slices.ContainsFunc(ports, func(p routes.Port) bool { return p.ID == id }) {
			delete(s.servers, id)
			server.Close()
			s.draining.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, drainLimit)
				defer cancel()
				server.Drain(ctx, grace)
			})
		}
	}
}

func (s *Session) open(ports []routes.Port) error {
	for _, p := range ports {
		if s.servers[p.ID] == nil {
			server, err := s.Open(p.Name)
			if err != nil {
				return fmt.Errorf("receive the listener of %s: %w", p.Name, err)
			}
			s.servers[p.ID] = server
		}
	}
	return nil
}

func (s *Session) send(e routes.Event) {
	text, _ := json.Marshal(e)  // Marshal cannot fail for strings and numbers
	_, _ = s.Events.Write(text) // The error is ignored. If the keeper has exited, Session.obey detects that.
}

func (s *Session) sendUsage(ctx context.Context) {
	for err := ctx.Err(); err == nil; err = backoff.Sleep(ctx, usageEvery) {
		select {
		case <-s.Proxy.pending:
			s.flush()
		case <-ctx.Done():
		}
	}
}

// flush sends the pending request counts and log lines to the keeper.
func (s *Session) flush() {
	s.flushing.Lock()
	defer s.flushing.Unlock()
	for _, u := range slices.Concat(s.Proxy.TakeCounts(), s.Proxy.takeRecords(), s.Proxy.takeVisits()) {
		s.send(routes.Event{Usage: &u})
	}
}
