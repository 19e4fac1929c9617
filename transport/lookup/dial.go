// This file connects to a name whose addresses come from the cache.

package lookup

import (
	"context"
	"net"
	"strings"
	"time"
)

// nextAfter is how long one connection attempt runs before the next address is tried in parallel, as in RFC 8305.
const nextAfter = 300 * time.Millisecond

// Dial resolves the host of a host:port, tries its addresses with the given dial function, and returns the first connection that
// succeeds. The lookup does not count toward the dial function's timeout. If all attempts fail, Dial returns the first error.
func (c *Cache) Dial(ctx context.Context, address string, dial func(ctx context.Context, address string) (net.Conn, error)) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return dial(ctx, address)
	}
	ips, err := c.Host(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	if len(ips) == 1 {
		return dial(ctx, net.JoinHostPort(ips[0], port))
	}
	return race(ctx, alternate(ips), func(ctx context.Context, ip string) (net.Conn, error) { return dial(ctx, net.JoinHostPort(ip, port)) })
}

// race dials the addresses with staggered starts, and returns the first connection that succeeds. It
// waits for the other started dials to finish before it returns.
func race(ctx context.Context, ips []string, dial func(context.Context, string) (net.Conn, error)) (winner net.Conn, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		conn net.Conn
		err  error
	}
	results := make(chan result)
	for running := 0; running > 0 || len(ips) > 0; {
		var next <-chan time.Time
		if len(ips) > 0 {
			go func(ip string) {
				conn, err := dial(ctx, ip)
				results <- result{conn, err}
			}(ips[0])
			running, ips, next = running+1, ips[1:], time.After(nextAfter)
		}
		select {
		case <-next:
		case r := <-results:
			running--
			switch {
			case r.err == nil && winner == nil:
				winner, ips = r.conn, nil
				cancel()
			case r.err == nil:
				_ = r.conn.Close() // Close a surplus connection. It was never used, so the error does not matter.
			case err == nil:
				err = r.err
			}
		}
	}
	if winner != nil {
		return winner, nil
	}
	return nil, err
}

// alternate interleaves IPv4 and IPv6 addresses. If one address family has no route, the other is then tried after only one failed attempt.
func alternate(ips []string) (mixed []string) {
	var preferred, others []string
	for _, ip := range ips {
		if strings.Contains(ip, ":") == strings.Contains(ips[0], ":") {
			preferred = append(preferred, ip)
		} else {
			others = append(others, ip)
		}
	}
	for i := range max(len(preferred), len(others)) {
		if i < len(preferred) {
			mixed = append(mixed, preferred[i])
		}
		if i < len(others) {
			mixed = append(mixed, others[i])
		}
	}
	return mixed
}
