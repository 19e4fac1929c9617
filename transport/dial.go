// Dial: one attempt per peer at a time, shared by all who wait for it, with back-off between attempts.

package transport

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/lookup"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// dialer remembers the attempts under way and how the last ones ended.
type dialer struct {
	mu       sync.Mutex
	max      time.Duration
	running  map[dialKey]*attempt
	failures map[dialKey]failure
	names    lookup.Cache
}

// dialKey is what an attempt aims at: an address and, when known, the node that must be there.
type dialKey struct {
	addr, id string
	bulk     bool
}

type attempt struct {
	done chan struct{} // closed when c or err is set
	c    *conn
	err  *Error
}

type failure struct {
	n    int
	next time.Time // no attempt before
	err  *Error
}

// maxFailures bounds the remembered failures; they are only about politeness.
const maxFailures = 1024

func (d *dialer) init(l Limits) {
	d.max = l.BackoffMax
	d.running, d.failures = map[dialKey]*attempt{}, map[dialKey]failure{}
}

// connTo returns a live connection to a node that was not removed, also not during the dial.
func (e *Endpoint) connTo(ctx context.Context, n fsm.NodeID) (c *conn, err error) {
	if _, removed := e.removed.Load(n); !removed {
		c, err = e.reach(ctx, n)
	}
	if _, removed := e.removed.Load(n); removed {
		return nil, &Error{Code: CodeUnknownPeer, Message: n.String() + " was removed"}
	}
	return c, err
}

// reach returns a live connection to a node, making one if needed.
func (e *Endpoint) reach(ctx context.Context, n fsm.NodeID) (*conn, error) {
	if c := e.peers.get(peerKey{pki.KindNode, n.String()}); c != nil {
		return c, nil
	}
	addr, ok := e.resolve(n)
	if !ok {
		return nil, &Error{Code: CodeUnknownPeer, Message: n.String()}
	}
	return e.dial(ctx, dialKey{addr: addr, id: n.String()})
}

// connAddr returns a live connection that was made to an address, making one if needed.
func (e *Endpoint) connAddr(ctx context.Context, addr string) (*conn, error) {
	if c := e.peers.dialled(addr, false); c != nil {
		return c, nil
	}
	return e.dial(ctx, dialKey{addr: addr})
}

// connected returns a live connection that makes an attempt needless, or nil.
func (e *Endpoint) connected(k dialKey) *conn {
	if k.id == "" {
		return e.peers.dialled(k.addr, k.bulk)
	}
	return e.peers.get(peerKey{pki.KindNode, k.id})
}

func (e *Endpoint) resolve(n fsm.NodeID) (string, bool) {
	if f := e.resolver.Load(); f != nil {
		if addr, ok := (*f)(n); ok {
			return addr, true
		}
	}
	return e.peers.lastEndpoint(n)
}

// dial joins the attempt under way or begins one after the back-off. When ctx
// ends first, the attempt goes on for those who come later.
func (e *Endpoint) dial(ctx context.Context, k dialKey) (*conn, error) {
	for {
		a, wait, last := e.dials.join(k, e)
		if a == nil && wait == 0 {
			return nil, &Error{Code: CodeShutdown, Message: "this endpoint is closed"}
		}
		if a == nil {
			timer := time.NewTimer(wait)
			select {
			case <-timer.C:
				continue
			case <-ctx.Done():
				timer.Stop()
				return nil, last
			case <-e.ctx.Done():
				timer.Stop()
				return nil, &Error{Code: CodeShutdown, Message: "this endpoint is closed"}
			}
		}
		select {
		case <-a.done:
			if a.err != nil {
				return nil, a.err
			}
			return a.c, nil
		case <-ctx.Done():
			return nil, &Error{Code: CodeTimeout, Message: "connecting to " + k.addr, Err: context.Cause(ctx)}
		}
	}
}

// join returns the attempt for k, or how long to wait before there may be one.
// Both are zero when the endpoint is closed.
func (d *dialer) join(k dialKey, e *Endpoint) (a *attempt, wait time.Duration, last *Error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a := d.running[k]; a != nil {
		return a, 0, nil
	}
	if c := e.connected(k); c != nil { // since the caller looked
		a = &attempt{done: make(chan struct{}), c: c}
		close(a.done)
		return a, 0, nil
	}
	if f, ok := d.failures[k]; ok {
		if wait := time.Until(f.next); wait > 0 {
			return nil, wait, f.err
		}
	}
	a = &attempt{done: make(chan struct{})}
	if !e.tasks.Go(func() { e.attempt(k, a) }) {
		return nil, 0, nil
	}
	d.running[k] = a
	return a, 0, nil
}

func (d *dialer) finish(k dialKey, a *attempt) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.running, k)
	if a.err == nil {
		delete(d.failures, k)
	} else {
		if len(d.failures) >= maxFailures {
			clear(d.failures)
		}
		f := d.failures[k]
		pause := backoff.Delay(f.n, backoffFirst, d.max)
		pause = pause/2 + rand.N(pause/2+1) // so that many peers do not come back in step
		d.failures[k] = failure{n: f.n + 1, next: time.Now().Add(pause), err: a.err}
	}
	close(a.done)
}

// failed is how many attempts in a row have failed.
func (d *dialer) failed(k dialKey) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failures[k].n
}

// attempt makes one connection and then serves it.
func (e *Endpoint) attempt(k dialKey, a *attempt) {
	a.c, a.err = e.connect(k)
	e.dials.finish(k, a)
	if a.err == nil {
		e.live(a.c)
	}
}

func (e *Endpoint) connect(k dialKey) (*conn, *Error) {
	addr, err := e.dials.resolveAddr(e.ctx, k.addr, e.dials.failed(k)) // A lookup has its own time limit.
	if err != nil {
		return nil, &Error{Code: CodeNetwork, Message: "address " + k.addr, Err: err}
	}
	ctx, cancel := context.WithTimeout(e.ctx, 2*e.limits.Handshake)
	defer cancel()
	qc, err := e.tr.Dial(ctx, addr, e.clientTLS(), e.quic)
	if err != nil {
		return nil, asError(err)
	}
	c, refused := e.greet(ctx, qc, k)
	if refused != nil {
		e.reject(qc, c.peer.Subject, refused)
		return nil, refused
	}
	return c, nil
}

// resolveAddr turns host:port into an address; only a name costs a lookup. Of a
// name's addresses each attempt takes the next: the first may be of a family or
// an interface on which nobody answers.
func (d *dialer) resolveAddr(ctx context.Context, s string, attempt int) (net.Addr, error) {
	if ap, err := netip.ParseAddrPort(s); err == nil {
		return net.UDPAddrFromAddrPort(ap), nil
	}
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return nil, err
	}
	n, err := net.DefaultResolver.LookupPort(ctx, "udp", port)
	if err != nil {
		return nil, err
	}
	ips, err := d.names.Host(ctx, host)
	if err != nil {
		return nil, err
	}
	ip, err := netip.ParseAddr(inTurn(ips, attempt))
	if err != nil {
		return nil, err
	}
	return net.UDPAddrFromAddrPort(netip.AddrPortFrom(ip.Unmap(), uint16(n))), nil
}

func inTurn[T any](ips []T, attempt int) T { return ips[attempt%len(ips)] }
