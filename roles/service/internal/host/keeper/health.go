// Probing a running instance.

package keeper

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// probe is one way to check health. The zero value always succeeds.
type probe struct {
	run   func(context.Context) error
	least time.Duration // between probes while the instance starts
	every time.Duration // between probes once it is steady
}

const (
	probeTimeout = 5 * time.Second
	// missesAllowed probes in a row may fail before a steady instance counts as unhealthy.
	missesAllowed = 2
)

func (e *environment) portProbe(rev model.Revision, address string) probe {
	path := rev.Service.Health.HTTP
	if path == "" && rev.Kind() != model.HTTP {
		return probe{}
	}
	transport := e.Machine.Transport()
	return probe{least: 5 * time.Millisecond, every: 2 * time.Second, run: func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		if path == "" {
			return e.Machine.Connect(ctx, address)
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+path, nil)
		if err != nil {
			return err
		}
		req.Close = true // an idle connection would block a server that has one thread
		req.Header.Set("User-Agent", "forgeyard-health")
		res, err := transport.RoundTrip(req)
		if err != nil {
			return fmt.Errorf("GET %s: %w", path, err)
		}
		defer res.Body.Close()
		_, _ = io.CopyN(io.Discard, res.Body, 64<<10) // spares the service a broken pipe
		if res.StatusCode < 200 || res.StatusCode >= 400 {
			return fmt.Errorf("GET %s answered %d", path, res.StatusCode)
		}
		return nil
	}}
}

// monitor tells the loop about the instance's health. It returns when ctx ends, or when the instance has not been
// healthy for `within`.
func (u *unit) monitor(ctx context.Context, p probe, backend *proxy.Backend) error {
	health := u.Revision.Service.Health
	var steady time.Duration
	if health.Steady != nil {
		steady = time.Duration(*health.Steady)
	}
	for {
		if err := p.awaitHealth(ctx, time.Duration(health.Within)); err != nil {
			return err
		}
		u.e.post(func() { u.healthy, u.backend = true, backend })
		err := p.holdHealth(ctx, steady)
		if err == nil {
			u.e.post(func() { u.steady, u.wasSteady = true, true })
			err = p.awaitFailure(ctx)
		}
		// A probe often fails just before the process's exit is known, which says more.
		if !sleep(ctx, 100*time.Millisecond) {
			return ctx.Err()
		}
		u.e.post(func() { u.fault(fmt.Errorf("it stopped being healthy: %w", err)) })
	}
}

func (p probe) awaitHealth(ctx context.Context, within time.Duration) error {
	if p.run == nil {
		return ctx.Err()
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	for last := error(nil); ; {
		err := p.run(ctx)
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		// Probing adds at most a tenth to the time that the start takes.
		if !sleep(ctx, max(p.least, min(time.Since(began)/10, p.every/8))) {
			return fmt.Errorf("it was not healthy within %s: %w", within, last)
		}
	}
}

func (p probe) holdHealth(ctx context.Context, steady time.Duration) error {
	if p.run == nil {
		sleep(ctx, steady)
		return ctx.Err()
	}
	for end := time.Now().Add(steady); time.Now().Before(end); {
		if !sleep(ctx, min(time.Until(end), p.every/8)) {
			break
		}
		if err := p.run(ctx); err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (p probe) awaitFailure(ctx context.Context) error {
	if p.run == nil {
		<-ctx.Done()
		return ctx.Err()
	}
	for misses := 0; sleep(ctx, p.every>>misses); {
		err := p.run(ctx)
		if misses++; err == nil {
			misses = 0
		} else if misses > missesAllowed {
			return err
		}
	}
	return ctx.Err()
}
