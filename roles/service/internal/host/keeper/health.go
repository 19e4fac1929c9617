// Probing a running instance.

package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// probe is one way to check health. The zero value always succeeds.
type probe struct {
	run   func(context.Context) error
	least time.Duration // between probes while the instance starts
	every time.Duration // between probes once it is steady
	// excuse reports whether a probe's error, which may be nil, is no sign of bad health. It is optional.
	excuse func(error) bool
}

const (
	// The defaults of health.timeout and health.interval.
	probeTimeout, probeInterval, checkInterval = 5 * time.Second, 2 * time.Second, 10 * time.Second
	// missesAllowed probes in a row may fail before a steady instance counts as unhealthy.
	missesAllowed = 2
)

var errNoAnswer = errors.New("no answer within health.timeout")

func (u *unit) portProbe(address string, backend *proxy.Backend) probe {
	health := u.Revision.Service.Health
	if health.HTTP == "" && u.Revision.Kind() != model.HTTP {
		return probe{}
	}
	limit, get := cmp.Or(time.Duration(health.Timeout), probeTimeout), httpProbe{unit: u, transport: u.e.Machine.Transport(), address: address}
	return probe{least: 5 * time.Millisecond, every: cmp.Or(time.Duration(health.Interval), probeInterval), excuse: u.excuseWhileBusy(backend), run: func(outer context.Context) (err error) {
		ctx, cancel := context.WithTimeout(outer, limit)
		defer cancel()
		switch {
		case health.HTTP != "":
			err = get.run(ctx)
		case u.Revision.Service.Image != "": // the runtime accepts connections before the process listens
			_, _, err = get.get(ctx, false)
		default:
			err = u.e.Machine.Connect(ctx, address)
		}
		if err != nil && ctx.Err() == nil && u.Revision.Service.Image != "" && errors.As(err, new(noAnswer)) {
			return fmt.Errorf("%w; in a container the process must listen on 0.0.0.0, at $PORT or at its `port`", err)
		}
		if err != nil && ctx.Err() != nil && outer.Err() == nil {
			return fmt.Errorf("%s: %w (%s)", cmp.Or(health.HTTP, "its port"), errNoAnswer, limit)
		}
		return err
	}}
}

// excuseWhileBusy lets a server with one worker finish a long request, for as long as it may take to start.
func (u *unit) excuseWhileBusy(backend *proxy.Backend) func(error) bool {
	var since time.Time
	return func(err error) bool {
		silent := errors.Is(err, errNoAnswer) && backend != nil && backend.Busy()
		if silent && since.IsZero() {
			since = time.Now()
			u.e.post(func() { u.silent = true })
		} else if err == nil && !since.IsZero() {
			since = time.Time{}
			u.e.post(func() { u.silent = false })
		}
		return silent && time.Since(since) < time.Duration(u.Revision.Service.Health.Within)
	}
}

// noAnswer is the error of a probe that has got no status.
type noAnswer struct{ error }

// httpProbe asks for health.http.
type httpProbe struct {
	*unit
	transport http.RoundTripper
	address   string
	warned    bool
}

func (p *httpProbe) run(ctx context.Context) error {
	path := p.Revision.Service.Health.HTTP
	status, to, err := p.get(ctx, false)
	if err == nil && strings.HasPrefix(to, "https://") { // the framework sends plain HTTP away before the path is reached
		status, to, err = p.get(ctx, true)
	}
	switch {
	case err != nil:
		return fmt.Errorf("GET %s: %w", path, err)
	case status == http.StatusBadRequest && p.Revision.Service.Health.Host == "":
		return fmt.Errorf("GET %s answered %d; if the service answers only to its own name, set health.host", path, status)
	case status < 200 || status >= 400:
		return fmt.Errorf("GET %s answered %d", path, status)
	case to != "" && !p.warned:
		p.warned = true
		warning := fmt.Sprintf("GET %s answers with a redirect (%d), which counts as healthy but proves little; choose a path that answers 200", path, status)
		p.e.output.Note(p.Revision.Version, "warning: "+warning)
		p.e.post(func() { p.warning = warning })
	}
	return nil
}

// get returns the status, and where a redirect leads. With secure it asks as a balancer that has ended TLS does.
func (p *httpProbe) get(ctx context.Context, secure bool) (status int, to string, err error) {
	health := p.Revision.Service.Health
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.address+health.HTTP, nil)
	if err != nil {
		return 0, "", err
	}
	req.Host = cmp.Or(health.Host, req.Host)
	req.Close = true // an idle connection would block a server that has one thread
	req.Header.Set("User-Agent", "forgeyard-health")
	if secure {
		req.Header.Set("X-Forwarded-Proto", "https")
	}
	res, err := p.transport.RoundTrip(req)
	if err != nil {
		return 0, "", noAnswer{err}
	}
	defer res.Body.Close()
	_, _ = io.CopyN(io.Discard, res.Body, 64<<10) // spares the service a broken pipe
	if res.StatusCode/100 == 3 {
		to = res.Header.Get("Location")
	}
	return res.StatusCode, to, nil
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
		if p.excuse != nil {
			p.excuse(nil)
		}
		u.e.post(func() { u.healthy, u.backend = true, backend })
		err := p.holdHealth(ctx, steady)
		if err == nil {
			u.e.post(func() { u.steady, u.wasSteady = true, true })
			err = p.awaitFailure(ctx)
		}
		// A probe often fails just before the process's exit is known, which says more.
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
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
		if backoff.Sleep(ctx, max(p.least, min(time.Since(began)/10, p.every/8))) != nil {
			return fmt.Errorf("it was not healthy within %s: %w; the limit is health.within", within, last)
		}
	}
}

func (p probe) holdHealth(ctx context.Context, steady time.Duration) error {
	if p.run == nil {
		return backoff.Sleep(ctx, steady)
	}
	for end := time.Now().Add(steady); time.Now().Before(end); {
		if backoff.Sleep(ctx, min(time.Until(end), p.every/8)) != nil {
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
	for misses := 0; backoff.Sleep(ctx, p.every>>misses) == nil; {
		err := p.run(ctx)
		if excused := p.excuse != nil && p.excuse(err); excused || err == nil {
			misses = 0
		} else if misses++; misses > missesAllowed {
			return fmt.Errorf("%d probes in a row failed: %w", misses, err)
		}
	}
	return ctx.Err()
}
