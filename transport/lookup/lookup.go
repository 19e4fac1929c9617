// Package lookup resolves host names for clients that must keep working while a name server is slow or down.
//
// A resolver waits 5 s for a dead name server before it asks the next one, which is longer than most connection timeouts.
// So a lookup has a time limit of its own, and a client that already knows an answer does not wait for a new one.
package lookup

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// timeout limits one lookup. It allows for two dead name servers and a search domain.
	timeout = 30 * time.Second
	// reuseFor is how long a cached DNS answer is used without a new lookup.
	reuseFor = time.Second
	// patience is how long a caller waits for a new DNS lookup before it uses the cached answer instead.
	patience = 250 * time.Millisecond
)

// Cache remembers the last answer for each name. It is meant for the few names of one client, and forgets none.
// The zero value is ready, and is safe for concurrent use.
type Cache struct {
	// Resolve returns the addresses of a name. It defaults to the system's resolver.
	Resolve func(ctx context.Context, host string) ([]string, error)

	mu    sync.Mutex
	names map[string]*entry
}

// entry is the state of one name. Cache.mu guards it.
type entry struct {
	addresses []string      // the IP addresses from the last DNS answer, or nil
	err       error         // the error of the last lookup
	answered  time.Time     // when the last DNS answer was received
	began     time.Time     // when the last lookup started
	running   chan struct{} // closed when the lookup in progress finishes; nil if there is none
}

// Host returns the addresses of a name. If the name servers are slow or fail, it returns their last answer.
// A lookup continues after ctx is canceled, so a caller with a short deadline succeeds when it retries.
func (c *Cache) Host(ctx context.Context, host string) ([]string, error) {
	if _, err := netip.ParseAddr(host); err == nil {
		return []string{host}, nil
	}
	if running, fallBack := c.refresh(ctx, host); running != nil {
		select {
		case <-running:
		case <-fallBack:
		case <-ctx.Done():
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch e := c.names[host]; {
	case e.addresses != nil:
		return slices.Clone(e.addresses), nil
	case ctx.Err() != nil:
		return nil, &net.DNSError{Name: host, Err: "the name server has not answered yet", IsTimeout: true, UnwrapErr: ctx.Err()}
	default:
		return nil, e.err
	}
}

// refresh starts a DNS lookup, unless one is in progress or the cached answer is recent. The first channel is closed when
// the lookup finishes. The second fires when the caller should stop waiting and use the cached answer. Either may be nil.
func (c *Cache) refresh(ctx context.Context, host string) (running <-chan struct{}, fallBack <-chan time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.names == nil {
		c.names = map[string]*entry{}
	}
	e := c.names[host]
	if e == nil {
		e = &entry{}
		c.names[host] = e
	}
	if e.addresses != nil && time.Since(e.answered) < reuseFor {
		return nil, nil
	}
	if e.running == nil {
		e.running, e.began = make(chan struct{}), time.Now()
		go c.ask(context.WithoutCancel(ctx), host, e) // No caller waits for this goroutine, but the lookup's timeout ends it.
	}
	if e.addresses != nil {
		fallBack = time.After(patience - time.Since(e.began))
	}
	return e.running, fallBack
}

// ask performs one lookup and records its result.
func (c *Cache) ask(ctx context.Context, host string, e *entry) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resolve := c.Resolve
	if resolve == nil {
		resolve = net.DefaultResolver.LookupHost
	}
	addresses, err := resolve(ctx, host)
	if err == nil && len(addresses) == 0 {
		err = &net.DNSError{Name: host, Err: "the name has no address", IsNotFound: true}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.err = err; err == nil {
		e.addresses, e.answered = addresses, time.Now()
	} else if failure, ok := errors.AsType[*net.DNSError](err); ok && failure.IsNotFound {
		e.addresses = nil // The name no longer exists, so forget its address, which may now belong to another machine.
	}
	close(e.running)
	e.running = nil
}
