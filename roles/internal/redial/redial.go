// Package redial keeps an agent or a host linked to one of several daemons.
package redial

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"time"

	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Backoff between rounds over all endpoints; within a round the next one is tried at once.
const (
	backoffFirst = 100 * time.Millisecond
	backoffMax   = 5 * time.Second
)

// Resolver returns the addresses of a name; nil is the system's.
type Resolver func(ctx context.Context, host string) ([]string, error)

// Config says which daemons there are.
type Config struct {
	Endpoints []string
	Resolve   Resolver
	// Ask returns a daemon's condition within a timeout of its own. If it is nil, a link stays until it breaks.
	Ask    func(ctx context.Context, address string) (transport.Condition, error)
	Logger *slog.Logger
}

// Connect serves a link until it breaks or ctx ends, and reports whether it had been established.
type Connect func(ctx context.Context, address string) (served bool, err error)

// Moved ends a link whose daemon is gone. It names the daemon that said so, which is tried next.
type Moved struct{ To string }

func (e *Moved) Error() string { return "the daemon is silent, and " + e.To + " has lost it too" }

// Keep calls connect for one endpoint after the other until ctx ends.
func Keep(ctx context.Context, cfg Config, connect Connect) {
	links := &chooser{Config: cfg, connect: connect}
	pause := backoff.Pause{First: backoffFirst, Limit: backoffMax}
	for ctx.Err() == nil {
		failingSince := time.Now()
		for _, endpoint := range Expand(ctx, cfg.Endpoints, cfg.Resolve) {
			if links.serve(ctx, endpoint) {
				pause.Reset()
				failingSince = time.Now()
			}
		}
		// The time spent waiting for daemons counts as part of the pause.
		wait := pause.Next()
		_ = backoff.Sleep(ctx, wait/2+rand.N(wait/2+1)-time.Since(failingSince)) // the loop checks ctx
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
