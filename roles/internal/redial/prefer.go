// This file moves the connection (link) of an agent or a host from a sick or unready daemon to a healthier one. The link is closed only after the other daemon
// has answered.

package redial

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	// firstAsk is the delay before the first query of a daemon's health on a new connection. It is long enough not to
	// disturb the connection's setup. It is much shorter than the time for which an unready daemon withholds its greeting.
	firstAsk = time.Second
	askEvery = 5 * time.Second
	// moveRest is the minimum time between two switches to another daemon. It prevents flapping, because a
	// daemon that reports itself as healthy may still fail to serve the connection.
	moveRest = time.Minute
)

// chooser selects the daemon to connect to. Each call of Keep has its own chooser.
type chooser struct {
	Config
	connect Connect
	movedAt time.Time
}

// serve runs a connection to the given address, and switches to a healthier daemon whenever one is
// found. It reports whether any connection was established.
func (c *chooser) serve(ctx context.Context, address string) (served bool) {
	for address != "" && ctx.Err() == nil {
		link, end := context.WithCancel(ctx)
		var fitter string
		var watch tasks.Children
		if c.Ask != nil {
			watch.Go(func() {
				defer end()
				fitter = c.awaitFitter(link, address)
			})
		}
		up, err := c.connect(link, address)
		if err != nil && link.Err() == nil {
			c.Logger.Info("no link to a daemon", "endpoint", address, "was_up", up, "err", err)
		}
		end()
		watch.Wait()
		served = served || up
		address = fitter
		if moved, ok := errors.AsType[*Moved](err); ok {
			c.Logger.Info("leaving a daemon", "for", moved.To)
			address = moved.To
		}
	}
	return served
}

// awaitFitter waits until some daemon is healthier than the current one, and returns its address. It returns "" when ctx is cancelled.
func (c *chooser) awaitFitter(ctx context.Context, current string) string {
	pause := max(firstAsk, time.Until(c.movedAt.Add(moveRest)))
	for ; backoff.Sleep(ctx, pause) == nil; pause = askEvery {
		own, err := c.Ask(ctx, current)
		if err != nil || own.Fitness == transport.Fit {
			continue
		}
		if other := c.fittest(ctx, current, own.Fitness); other != "" {
			c.Logger.Info("moving to a healthier daemon", "from", current, "to", other, "cause", own.Cause)
			c.movedAt = time.Now()
			return other
		}
	}
	return ""
}

// fittest returns the address of the healthiest daemon other than `current`, or "" if none is
// healthier than `fitness`. It asks the daemons in random order, to spread connections evenly.
func (c *chooser) fittest(ctx context.Context, current string, fitness transport.Fitness) (best string) {
	all := Expand(ctx, c.Endpoints, c.Resolve)
	for _, i := range rand.Perm(len(all)) {
		if all[i] == current || fitness == transport.Fit {
			continue
		}
		if other, err := c.Ask(ctx, all[i]); err == nil && other.Fitness < fitness {
			best, fitness = all[i], other.Fitness
		}
	}
	return best
}
