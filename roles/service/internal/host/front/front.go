// Package front is the keeper's side of the proxy. It holds the desired routing table, publishes each change, and receives the proxy's counts.
// It handles no request.
//
// The proxy is a child of the keeper, so that the process which parses public traffic is not root and has no secret of a service.
// The keeper owns the listening sockets, so a proxy can be replaced without a gap.
//
// This file opens the ports, and keeps the proxies running and up to date.
package front

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// System provides listening sockets and proxies. OS is the real one.
type System interface {
	// Listen returns the descriptor of a new listening socket.
	Listen(address string) (fd int, err error)
	// StopListening closes a descriptor that Listen has returned, and frees its address at once.
	StopListening(fd int)
	// StartProxy starts a proxy.
	StartProxy() (Process, error)
}

// Front controls a host's proxy process, and starts it when the first port is opened. Methods that
// make a change return once every running proxy has confirmed it. Front is safe for concurrent use.
type Front struct {
	system System
	log    *slog.Logger
	ctx    context.Context
	cancel func()
	tasks  sync.WaitGroup
	state  state

	mu      sync.Mutex // held during each exchange with the proxies
	seq     int64
	ports   []*Port
	current *child
	former  []*child // proxies that the keeper started before an upgrade, and that are still draining
	// inherited holds the file descriptors of the listeners that were kept across a keeper upgrade, by
	// address. It is set only between Inherit and Resume.
	inherited map[string]int
}

// New returns a Front that has no open ports yet.
func New(system System, log *slog.Logger) *Front {
	f := &Front{system: system, log: log, state: state{environments: map[string]*environment{}, refused: make(chan struct{}, 1)}}
	f.seq = time.Now().UnixNano() // Start above any sequence number that the keeper used before an upgrade, because the proxy may still reply to those.
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

// Close stops the proxies.
func (f *Front) Close() {
	f.mu.Lock()
	f.cancel()
	for _, p := range f.children() {
		p.CloseOrders()
		defer time.AfterFunc(2*routes.ExitGrace, p.Kill).Stop()
	}
	f.mu.Unlock()
	f.tasks.Wait()
}

func (f *Front) children() []*child {
	if f.current == nil {
		return slices.Clone(f.former)
	}
	return append([]*child{f.current}, f.former...)
}

// Port is an open public port.
type Port struct {
	port    routes.Port
	address string
	fd      int
	close   func()
}

// Listen opens a port, and returns once the proxy serves it.
func (f *Front) Listen(portName routes.PortName, address string) (*Port, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fd, found := f.inherited[address]
	delete(f.inherited, address)
	if !found {
		var err error
		if fd, err = f.system.Listen(address); err != nil {
			return nil, err
		}
	}
	f.seq++
	p := &Port{port: routes.Port{ID: f.seq, Name: portName}, address: address, fd: fd}
	p.close = func() { f.closePort(p) }
	f.ports = append(f.ports, p)
	if err := f.publish(); err != nil {
		f.ports = f.ports[:len(f.ports)-1]
		f.system.StopListening(fd)
		return nil, err
	}
	return p, nil
}

// Close stops listening on the port. Established connections stay open.
func (p *Port) Close() { p.close() }

func (f *Front) closePort(p *Port) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ports = slices.DeleteFunc(f.ports, func(other *Port) bool { return other == p })
	_ = f.publish() // The error is ignored: if no proxy is running, there is no port left to close.
	f.system.StopListening(p.fd)
}

// Drain does nothing. The proxy drains a closed port by itself, and the keeper waits for the backends' open requests separately.
func (*Port) Drain(context.Context) {}

// update runs the callback on the state. If the callback returns true, it sends the new state to the proxies.
func (f *Front) update(change func(*state) bool) {
	f.state.mu.Lock()
	changed := change(&f.state)
	f.state.mu.Unlock()
	if !changed {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	_ = f.publish() // The error is ignored here, because the method watch retries and logs it.
}

func (f *Front) publish() error {
	if f.inherited != nil || f.ctx.Err() != nil {
		return nil
	}
	if f.current == nil && len(f.ports) > 0 {
		started, err := f.system.StartProxy()
		if err != nil {
			return errors.Join(errors.New("the proxy cannot be started"), err)
		}
		p := newChild(started)
		f.current = p
		f.tasks.Go(func() { f.watch(p) })
	}
	f.seq++
	o := routes.Order{Seq: f.seq}
	o.Table, o.Host = f.state.snapshot()
	if p := f.current; p != nil {
		var listeners []int
		had := p.has
		p.has = map[int64]bool{}
		for _, open := range f.ports {
			o.Ports, p.has[open.port.ID] = append(o.Ports, open.port), true
			if !had[open.port.ID] {
				listeners = append(listeners, open.fd)
			}
		}
		if p.ask(o, listeners).Seq == 0 {
			return errors.New("the proxy has exited; see the keeper's log for the cause")
		}
	}
	for _, p := range f.former { // Proxies from before an upgrade get each route change too, because they still serve open connections.
		table := o.Table.WithClosedInMaintenance()
		if p.ignoresRules {
			table = table.WithoutGuarded()
		}
		p.ask(routes.Order{Seq: o.Seq, Table: table, Host: o.Host, Retire: true}, nil)
	}
	return nil
}

// watch replaces a proxy that has died. Connections wait in the listeners' queues meanwhile.
func (f *Front) watch(p *child) {
	began := time.Now()
	p.read(f.state.addUsage)
	f.mu.Lock()
	f.former = slices.DeleteFunc(f.former, func(other *child) bool { return other == p })
	died := f.current == p && f.ctx.Err() == nil
	if f.current == p {
		f.current = nil
	}
	f.mu.Unlock()
	how := p.Wait()
	if !died {
		return
	}
	f.log.Error("the proxy has exited, and is being restarted", "how", how)
	for pause := time.Second - time.Since(began); backoff.Sleep(f.ctx, max(pause, 0)) == nil; pause = time.Second {
		f.mu.Lock()
		err := f.publish()
		started := f.current != nil
		f.mu.Unlock()
		if err == nil || started {
			return
		}
		f.log.Error("the proxy is not serving the public ports", "err", err)
	}
}

// flush makes every proxy process send its unreported request statistics. It returns the addresses of
// the service processes that still have open requests.
func (f *Front) flush() (busy []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.seq++
	for _, p := range f.children() {
		busy = append(busy, p.ask(routes.Order{Seq: f.seq}, nil).Busy...)
	}
	return busy
}

// Flush returns once the Front has received all request counts and log lines that the proxies have collected so far.
func (f *Front) Flush() { f.flush() }

// Busy reports whether any proxy has an open request to a backend.
func (f *Front) Busy(b *Backend) bool { return slices.Contains(f.flush(), b.address) }

// Drain waits until a backend has no open request, or ctx is done. New requests must already go elsewhere.
func (f *Front) Drain(ctx context.Context, b *Backend) {
	for pause := (backoff.Pause{First: 2 * time.Millisecond, Limit: 200 * time.Millisecond}); ctx.Err() == nil && f.Busy(b); {
		_ = pause.Sleep(ctx) // The error is ignored, because the loop's condition notices the cancellation.
	}
}
