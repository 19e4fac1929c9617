// Package redial keeps an agent or a host linked to one of several daemons.
package redial

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Backoff between rounds over all endpoints; within a round the next one is tried at once.
const (
	backoffFirst = 100 * time.Millisecond
	backoffMax   = 5 * time.Second
)

// Resolver returns the addresses of a name; nil is the system's.
type Resolver func(ctx context.Context, host string) ([]string, error)

// Keep calls connect for one endpoint after the other until ctx ends. connect serves a link until it breaks, and
// reports whether it had been established.
func Keep(ctx context.Context, endpoints []string, resolve Resolver, log *slog.Logger, connect func(
	ctx context.Context, address string,
) (served bool, err error)) {
	pause := backoff.Pause{First: backoffFirst, Limit: backoffMax}
	for ctx.Err() == nil {
		for _, endpoint := range Expand(ctx, endpoints, resolve) {
			if ctx.Err() != nil {
				return
			}
			served, err := connect(ctx, endpoint)
			if err != nil && ctx.Err() == nil {
				log.Info("no link to a daemon", "endpoint", endpoint, "was_up", served, "err", err)
			}
			if served {
				pause.Reset()
			}
		}
		wait := pause.Next()
		_ = backoff.Sleep(ctx, wait/2+rand.N(wait/2+1)) // the loop checks ctx
	}
}

// Expand resolves the configured endpoints to addresses, in order and without
// repeats. A name that does not resolve now stays as it is, so that the dial's
// error names it.
func Expand(ctx context.Context, endpoints []string, resolve Resolver) []string {
	if resolve == nil {
		resolve = net.DefaultResolver.LookupHost
	}
	var all []string
	seen := map[string]bool{}
	add := func(addr string) {
		if !seen[addr] {
			seen[addr] = true
			all = append(all, addr)
		}
	}
	for _, e := range endpoints {
		host, port, err := net.SplitHostPort(e)
		if err != nil || net.ParseIP(host) != nil {
			add(e)
			continue
		}
		addrs, err := resolve(ctx, host)
		if err != nil || len(addrs) == 0 {
			add(e)
			continue
		}
		for _, ip := range addrs {
			add(net.JoinHostPort(ip, port))
		}
	}
	return all
}
