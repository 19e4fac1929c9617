// Package redial keeps an agent or a host linked to one of several daemons.
package redial

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/lookup"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// These bound the backoff between rounds over all endpoints. Within a round, the next endpoint is tried at once.
const (
	backoffFirst = 100 * time.Millisecond
	backoffMax   = 5 * time.Second
)

// Resolver returns the addresses of a host name. A nil Resolver means the system's resolver.
type Resolver func(ctx context.Context, host string) ([]string, error)

// Remembering returns a Resolver that calls resolve, and falls back to the last result while the name servers are slow or down.
func Remembering(resolve Resolver) Resolver { return (&lookup.Cache{Resolve: resolve}).Host }

// Config lists the daemons that Keep may connect to.
type Config struct {
	Endpoints []string
	Resolve   Resolver
	// Ask returns a daemon's condition within a timeout of its own. If Ask is nil, a connection is never moved to a healthier daemon.
	Ask    func(ctx context.Context, address string) (transport.Condition, error)
	Logger *slog.Logger
}

// Connect dials address, and serves the connection until it breaks or ctx is done. It reports whether the connection was ever established.
type Connect func(ctx context.Context, address string) (served bool, err error)

// Moved is the error with which a connection is closed when its daemon does not respond, and a second
// daemon confirms that. To identifies the second daemon, which is dialed next.
type Moved struct{ To string }

func (e *Moved) Error() string {
	return "the daemon does not respond, and " + e.To + " cannot reach it either"
}

// Keep maintains a connection to a daemon until ctx is cancelled. It tries the endpoints in turn, calling connect for each.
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
		// Subtract the time spent on failed connection attempts from the backoff delay.
		wait := pause.Next()
		_ = backoff.Sleep(ctx, wait/2+rand.N(wait/2+1)-time.Since(failingSince)) // The error is ignored, because the loop checks ctx.
	}
}

// Expand resolves the configured endpoints to addresses, in order and without duplicates. A host name
// that cannot be resolved is returned unchanged, so that it appears in the dial error.
func Expand(ctx context.Context, endpoints []string, resolve Resolver) []string {
	if resolve == nil {
		resolve = net.DefaultResolver.LookupHost
	}
	// The names are resolved concurrently, so that a slow name server delays the caller only once.
	found := make([][]string, len(endpoints))
	var lookups tasks.Children
	for i, endpoint := range endpoints {
		lookups.Go(func() { found[i] = addressesOf(ctx, endpoint, resolve) })
	}
	lookups.Wait()
	var all []string
	for _, address := range slices.Concat(found...) {
		if !slices.Contains(all, address) {
			all = append(all, address)
		}
	}
	return all
}

func addressesOf(ctx context.Context, endpoint string, resolve Resolver) (addresses []string) {
	host, port, err := net.SplitHostPort(endpoint)
	if err != nil || net.ParseIP(host) != nil {
		return []string{endpoint}
	}
	ips, err := resolve(ctx, host)
	if err != nil || len(ips) == 0 {
		return []string{endpoint}
	}
	for _, ip := range ips {
		addresses = append(addresses, net.JoinHostPort(ip, port))
	}
	return addresses
}
