// The keeper's side: its listeners, and the proxies that it keeps running and up to date.

package front

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/inherit"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Config is what the proxy needs.
type Config struct {
	Files      string // the folder below which static folders lie; it exists
	SecurePort int
	User       int // 0: the keeper's own
	Logger     *slog.Logger
}

// Front implements proxy.Mirror. It starts the proxy with the first port.
type Front struct {
	Hub *proxy.Hub

	cfg   Config
	ctx   context.Context
	end   func()
	tasks sync.WaitGroup

	mu        sync.Mutex // held during each exchange with the proxies
	seq       int64
	ports     []*Port
	current   *process
	former    []*process     // of the keeper's earlier binaries
	inherited map[string]int // listeners by address; not nil until Resume
}

// New returns a front without ports.
func New(cfg Config) *Front {
	f := &Front{cfg: cfg, seq: time.Now().UnixNano()} // higher than the numbers of the last binary, whose answers may still arrive
	f.ctx, f.end = context.WithCancel(context.Background())
	f.Hub = proxy.NewHub(proxy.Trust{}, f)
	return f
}

// Close ends the proxies.
func (f *Front) Close() {
	f.mu.Lock()
	f.end()
	for _, p := range f.processes() {
		_ = p.orders.Close()
		defer time.AfterFunc(2*lastWords, func() { _ = p.Kill() }).Stop()
	}
	f.mu.Unlock()
	f.tasks.Wait()
}

func (f *Front) processes() []*process {
	if f.current == nil {
		return slices.Clone(f.former)
	}
	return append([]*process{f.current}, f.former...)
}

// Port is an open public port.
type Port struct {
	port
	front   *Front
	address string
	fd      int
}

// Listen opens a port, and returns once the proxy serves it.
func (f *Front) Listen(portName proxy.PortName, address string) (*Port, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fd, found := f.inherited[address]
	delete(f.inherited, address)
	if !found {
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return nil, err
		}
		defer listener.Close()
		if fd, err = inherit.Copy(listener.(*net.TCPListener)); err != nil {
			return nil, err
		}
	}
	f.seq++
	p := &Port{port: port{ID: f.seq, Name: portName}, front: f, address: address, fd: fd}
	f.ports = append(f.ports, p)
	if err := f.publish(); err != nil {
		f.ports = f.ports[:len(f.ports)-1]
		stopListening(fd)
		return nil, err
	}
	return p, nil
}

// stopListening frees the address at once, although a child that is being forked may hold a copy of the socket.
func stopListening(fd int) { _, _ = syscall.Shutdown(fd, syscall.SHUT_RDWR), syscall.Close(fd) }

// Close frees the address. Open connections go on.
func (p *Port) Close() {
	f := p.front
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ports = slices.DeleteFunc(f.ports, func(other *Port) bool { return other == p })
	_ = f.publish() // without a proxy nothing is left to close
	stopListening(p.fd)
}

// Drain returns at once: the proxy drains a closed port by itself, and the keeper waits for its backends.
func (*Port) Drain(context.Context) {}

// Publish sends the routes to the proxies.
func (f *Front) Publish() {
	f.mu.Lock()
	defer f.mu.Unlock()
	_ = f.publish() // restart tries again, and logs
}

func (f *Front) publish() error {
	if f.inherited != nil || f.ctx.Err() != nil {
		return nil
	}
	if f.current == nil && len(f.ports) > 0 {
		p, err := start(settings{Files: f.cfg.Files, SecurePort: f.cfg.SecurePort, User: f.cfg.User})
		if err != nil {
			return errors.Join(errors.New("the proxy cannot be started"), err)
		}
		f.current = p
		f.tasks.Go(func() { f.watch(p) })
	}
	f.seq++
	o := order{Seq: f.seq, Table: f.Hub.Table(), Host: f.Hub.HostState()}
	if p := f.current; p != nil {
		var listeners []int
		had := p.has
		p.has = map[int64]bool{}
		for _, open := range f.ports {
			o.Ports, p.has[open.ID] = append(o.Ports, open.port), true
			if !had[open.ID] {
				listeners = append(listeners, open.fd)
			}
		}
		if p.ask(o, listeners).Seq == 0 {
			return errors.New("the proxy has ended; the keeper's log says why")
		}
	}
	for _, p := range f.former { // their open connections follow every switch too
		table := o.Table
		if p.ignoresRules {
			table = table.WithoutGuarded()
		}
		p.ask(order{Seq: o.Seq, Table: table, Host: o.Host, Retire: true}, nil)
	}
	return nil
}

// watch replaces a proxy that has died. Connections wait in the listeners' queues meanwhile.
func (f *Front) watch(p *process) {
	began := time.Now()
	p.read(f.Hub)
	f.mu.Lock()
	f.former = slices.DeleteFunc(f.former, func(other *process) bool { return other == p })
	died := f.current == p && f.ctx.Err() == nil
	if f.current == p {
		f.current = nil
	}
	f.mu.Unlock()
	how, _ := p.Wait()
	_, _ = p.orders.Close(), p.events.Close()
	if !died {
		return
	}
	f.cfg.Logger.Error("the proxy has ended, and is started again", "how", how.String())
	for pause := time.Second - time.Since(began); backoff.Sleep(f.ctx, max(pause, 0)) == nil; pause = time.Second {
		f.mu.Lock()
		err := f.publish()
		started := f.current != nil
		f.mu.Unlock()
		if err == nil || started {
			return
		}
		f.cfg.Logger.Error("the public ports are not served", "err", err)
	}
}

// Busy reports whether any proxy has an open request to the backend at an address.
func (f *Front) Busy(address string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.seq++
	return slices.ContainsFunc(f.processes(), func(p *process) bool { return slices.Contains(p.ask(order{Seq: f.seq}, nil).Busy, address) })
}

// Estate is the state that a front passes to the keeper's next binary.
type Estate struct {
	Listeners map[string]int `json:"listeners"` // by address
	Proxies   []Proxy        `json:"proxies"`
}

// Proxy is a running proxy, with the keeper's descriptors for it.
type Proxy struct {
	PID    int `json:"pid"`
	Orders int `json:"orders"`
	Events int `json:"events"`
	// KnowsRules is false for a proxy from before access rules and maintenance existed.
	KnowsRules bool `json:"knows_rules,omitempty"`
}

// Bequeath prepares a keeper upgrade. It adds the descriptors of the listeners and proxies to will, and passes their numbers to leave.
// The front stays locked until leave returns, so the numbers stay valid.
func (f *Front) Bequeath(will *inherit.Will, leave func(Estate) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	e := Estate{Listeners: map[string]int{}}
	for _, p := range f.ports {
		e.Listeners[p.address] = will.AddFD(p.fd)
	}
	for _, p := range f.processes() {
		e.Proxies = append(e.Proxies, Proxy{PID: p.Pid, Orders: will.Add(p.orders), Events: will.Add(p.events), KnowsRules: !p.ignoresRules})
	}
	return leave(e)
}

// Inherit takes over an estate. Its proxies go on serving by their last routes until Resume.
func (f *Front) Inherit(e Estate) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inherited = e.Listeners
	for _, old := range e.Proxies {
		events, err := packetConn(old.Events)
		if err != nil {
			return err
		}
		found, _ := os.FindProcess(old.PID) // it never fails on Linux
		p := newProcess(found, os.NewFile(uintptr(old.Orders), "orders"), events)
		p.ignoresRules = !old.KnowsRules
		f.former = append(f.former, p)
		f.tasks.Go(func() { f.watch(p) })
	}
	return nil
}

// Resume starts this binary's proxy, and retires the earlier ones once it serves.
func (f *Front) Resume() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	unused := f.inherited
	f.inherited = nil
	err := f.publish()
	for _, fd := range unused {
		stopListening(fd)
	}
	return err
}
