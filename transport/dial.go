// This file dials peers. All callers share one attempt per peer, and failed attempts are followed by a backoff.

package transport

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/lookup"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/quic-go/quic-go"
)

// dialer tracks the attempts in progress, and the failures of earlier ones.
type dialer struct {
	mu       sync.Mutex
	max      time.Duration
	running  map[dialKey]*attempt
	failures map[dialKey]failure
	names    lookup.Cache
}

// dialKey is the target of an attempt: an address and, if known, the node that must answer there.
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
	next time.Time // the earliest time for the next attempt
	err  *Error
}

// maxFailures limits the number of remembered failures. Forgetting one only shortens a backoff.
const maxFailures = 1024

func (d *dialer) init(l Limits) {
	d.max = l.BackoffMax
	d.running, d.failures = map[dialKey]*attempt{}, map[dialKey]failure{}
}

// connTo returns a live connection to a node. It fails if the node has been banned, even if that happens during the
// dial.
func (e *Endpoint) connTo(ctx context.Context, n fsm.NodeID) (c *conn, err error) {
	if _, removed := e.removed.Load(n); !removed {
		c, err = e.reach(ctx, n)
	}
	if _, removed := e.removed.Load(n); removed {
		return nil, &Error{Code: CodeUnknownPeer, Message: n.String() + " was removed"}
	}
	return c, err
}

// reach returns a live connection to a node, and dials it if necessary.
func (e *Endpoint) reach(ctx context.Context, n fsm.NodeID) (*conn, error) {
	if c := e.peers.get(nodeKey(n)); c != nil {
		return c, nil
	}
	addr, ok := e.resolve(n)
	if !ok {
		return nil, &Error{Code: CodeUnknownPeer, Message: n.String()}
	}
	return e.dial(ctx, dialKey{addr: addr, id: n.String()})
}

// connAddr returns a live connection to an address, and dials it if necessary.
func (e *Endpoint) connAddr(ctx context.Context, addr string) (*conn, error) {
	if c := e.peers.dialled(addr, false); c != nil {
		return c, nil
	}
	return e.dial(ctx, dialKey{addr: addr})
}

// connected returns an existing live connection to the target, or nil.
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

// dial connects to a peer. It joins a connection attempt that is in progress, or starts one after the
// backoff. The attempt continues even if ctx is cancelled, so that later callers can use it.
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

// join returns the current dial attempt for k, and starts one if there is none. During a backoff, it returns a
// nil attempt and the time left to wait. If the endpoint is closed, it returns a nil attempt and a wait of 0.
func (d *dialer) join(k dialKey, e *Endpoint) (a *attempt, wait time.Duration, last *Error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a := d.running[k]; a != nil {
		return a, 0, nil
	}
	if c := e.connected(k); c != nil { // Another caller may have connected since our caller checked.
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
		pause = pause/2 + rand.N(pause/2+1) // Add jitter, so that many peers do not retry at the same time.
		d.failures[k] = failure{n: f.n + 1, next: time.Now().Add(pause), err: a.err}
	}
	close(a.done)
}

// failed returns the number of consecutive failed attempts.
func (d *dialer) failed(k dialKey) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failures[k].n
}

// attempt establishes one connection, and then serves it.
func (e *Endpoint) attempt(k dialKey, a *attempt) {
	a.c, a.err = e.connect(k)
	e.dials.finish(k, a)
	if a.err == nil {
		e.run(a.c)
	}
}

func (e *Endpoint) connect(k dialKey) (*conn, *Error) {
	addr, err := e.dials.resolveAddr(e.ctx, k.addr, e.dials.failed(k)) // The DNS lookup has its own timeout, separate from the handshake's.
	if err != nil {
		return nil, &Error{Code: CodeNetwork, Message: "address " + k.addr, Err: err}
	}
	ctx, cancel := context.WithTimeout(e.ctx, 2*e.limits.Handshake)
	defer cancel()
	qc, err := e.tr.Dial(ctx, addr, e.clientTLS(), e.quic)
	if err != nil {
		// A peer that refuses our certificate closes the connection at once, which can happen before Dial returns.
		if closed, ok := errors.AsType[*quic.ApplicationError](err); ok && closed.Remote {
			e.rejected(addr, pki.Subject{}, asError(err))
		}
		return nil, asError(err)
	}
	c, refused := e.greet(ctx, qc, k)
	if refused != nil {
		e.reject(qc, c.peer.Subject, refused)
		return nil, refused
	}
	return c, nil
}

// resolveAddr converts host:port into an address, and looks the host up only if it is a name. Each attempt uses the
// next of a name's addresses, because the first may belong to an address family or an interface on which the peer does
// not listen.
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
