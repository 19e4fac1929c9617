// Package runnertest connects agents to daemons for tests, either in memory through the real codec, or over loopback
// sockets.
package runnertest

import (
	"context"
	"fmt"
	"sync"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wiretest"
)

// Network is an in-memory network between agents and daemons. It is safe for concurrent use.
type Network struct {
	mu      sync.Mutex
	daemons map[string]*daemon
}

type daemon struct {
	sessions *runner.Sessions
	ctx      context.Context
	cancel   context.CancelFunc
	serving  sync.WaitGroup
}

// NewNetwork returns a network without daemons.
func NewNetwork() *Network { return &Network{daemons: map[string]*daemon{}} }

// Start adds a simulated daemon at addr, which serves agents through s until Stop is called.
func (n *Network) Start(addr string, s *runner.Sessions) {
	ctx, cancel := context.WithCancel(context.Background())
	d := &daemon{sessions: s, ctx: ctx, cancel: cancel}
	d.serving.Go(func() { _ = s.Run(ctx) }) // Run always returns nil.
	n.mu.Lock()
	defer n.mu.Unlock()
	n.daemons[addr] = d
}

// Stop stops a daemon, closes its links, and waits for it. Later dials are refused.
func (n *Network) Stop(addr string) {
	n.mu.Lock()
	d := n.daemons[addr]
	delete(n.daemons, addr)
	n.mu.Unlock()
	if d != nil {
		d.cancel()
		d.serving.Wait()
	}
}

// Close stops every daemon.
func (n *Network) Close() {
	n.mu.Lock()
	addrs := make([]string, 0, len(n.daemons))
	for a := range n.daemons {
		addrs = append(addrs, a)
	}
	n.mu.Unlock()
	for _, a := range addrs {
		n.Stop(a)
	}
}

// Dialer dials as the agent with this certificate id.
func (n *Network) Dialer(agent string) runner.Dialer { return dialer{n, agent} }

type dialer struct {
	n     *Network
	agent string
}

// Dial connects to a daemon that was started under the address.
func (d dialer) Dial(_ context.Context, addr string) (runner.Uplink, error) {
	f, err := d.open(addr)
	if err != nil {
		return nil, err
	}
	return wiretest.Uplink{Link: wire.NewLink(f), OpenStream: func() (wire.Frames, error) { return d.open(addr) }}, nil
}

// open opens a stream to the daemon and lets it serve the other end.
func (d dialer) open(addr string) (wire.Frames, error) {
	d.n.mu.Lock()
	defer d.n.mu.Unlock()
	to := d.n.daemons[addr]
	if to == nil {
		return nil, fmt.Errorf("dial %s: connection refused", addr)
	}
	a, b := wiretest.FramePipe()
	to.serving.Go(func() {
		defer context.AfterFunc(to.ctx, b.Close)()      // Close the stream when the daemon stops.
		_ = to.sessions.ServeStream(to.ctx, d.agent, b) // The error is ignored, because the agent notices that the stream has ended.
	})
	return a, nil
}

// Pipe returns an in-memory connection between an agent and a daemon. Closing either end closes both.
// The function serve handles the transfer streams that the agent opens. If it is nil, they are refused.
func Pipe(serve func(wire.Frames)) (agent runner.Uplink, daemon runner.Link) {
	return wiretest.Pipe(serve)
}
