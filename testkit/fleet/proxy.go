// This file implements the proxy between a daemon and PostgreSQL. Each daemon has its own, so that a test can disconnect one daemon from the database.

package fleet

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Proxy forwards TCP connections to a target ("tcp" or "unix") until Cut is called.
type Proxy struct {
	network, target string
	listener        net.Listener
	reads           bool // whether the proxy parses the PostgreSQL protocol
	dial            func(network, addr string) (net.Conn, error)

	delay atomic.Int64 // delay of each reply, in nanoseconds

	mu     sync.Mutex
	cut    bool
	cuts   uint64
	conns  map[net.Conn]struct{}
	loss   *Loss
	lost   uint64
	wg     sync.WaitGroup
	closed bool
}

// listenProxy starts a proxy on a port ("127.0.0.1:0" picks a free one) or a Unix socket. The function dial connects to
// the target. If reads is true, the proxy parses the PostgreSQL protocol, which LoseReply needs.
func listenProxy(listen, addr, network, target string, dial func(network, addr string) (net.Conn, error), reads bool) (*Proxy, error) {
	l, err := net.Listen(listen, addr)
	if err != nil {
		return nil, fmt.Errorf("proxy to %s: %w", target, err)
	}
	p := &Proxy{network: network, target: target, listener: l, dial: dial, reads: reads, conns: map[net.Conn]struct{}{}}
	p.wg.Add(1)
	go p.accept()
	return p, nil
}

// Addr is the port that clients use.
func (p *Proxy) Addr() *net.TCPAddr { return p.listener.Addr().(*net.TCPAddr) }

func (p *Proxy) accept() {
	defer p.wg.Done()
	for {
		c, err := p.listener.Accept()
		if err != nil {
			return
		}
		if !p.adopt(c) {
			continue
		}
		p.wg.Add(1)
		go p.serve(c)
	}
}

func (p *Proxy) serve(client net.Conn) {
	defer p.wg.Done()
	defer p.release(client)
	p.mu.Lock()
	dial, network, target := p.dial, p.network, p.target
	p.mu.Unlock()
	server, err := dial(network, target)
	if err != nil || !p.adopt(server) {
		return
	}
	defer p.release(server)
	up := func() { _, _ = io.Copy(server, client) }
	down := func() { _, _ = io.Copy(client, delayedReader{server, &p.delay}) }
	if p.reads {
		w, from, answers := newWire(p), bufio.NewReader(client), bufio.NewReader(delayedReader{server, &p.delay})
		up = func() { _ = w.up(server, from) }
		down = func() { _ = w.down(client, answers) }
	}
	done := make(chan struct{})
	p.wg.Add(1)
	go func() {
		defer p.wg.Done()
		defer close(done)
		up()
		_ = server.Close()
	}()
	down()
	_ = client.Close()
	<-done
}

// adopt tracks a connection, or resets it if the proxy is cut or closed.
func (p *Proxy) adopt(c net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cut || p.closed {
		reset(c)
		return false
	}
	p.conns[c] = struct{}{}
	return true
}

func (p *Proxy) release(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
	_ = c.Close()
}

// Cut resets every connection and refuses new ones until Heal.
func (p *Proxy) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut = true
	for c := range p.conns {
		p.cuts++
		reset(c)
	}
}

// Delay delays each reply from the target by d. Zero removes the delay.
func (p *Proxy) Delay(d time.Duration) { p.delay.Store(int64(d)) }

type delayedReader struct {
	from  io.Reader
	delay *atomic.Int64
}

func (r delayedReader) Read(b []byte) (int, error) {
	n, err := r.from.Read(b)
	time.Sleep(time.Duration(r.delay.Load()))
	return n, err
}

// Heal lets connections through again.
func (p *Proxy) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cut = false
}

// Resets counts the connections that Cut has reset, so that a test can prove that its fault happened.
func (p *Proxy) Resets() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cuts
}

// Close closes the listener and all connections, and waits for the proxy's goroutines.
func (p *Proxy) Close() error {
	p.mu.Lock()
	p.closed = true
	err := p.listener.Close()
	for c := range p.conns {
		_ = c.Close()
	}
	p.mu.Unlock()
	p.wg.Wait()
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// reset closes with RST, so that the peer sees a lost connection instead of a clean shutdown.
func reset(c net.Conn) {
	if t, ok := c.(*net.TCPConn); ok {
		_ = t.SetLinger(0)
	}
	_ = c.Close()
}
