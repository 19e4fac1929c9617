// Package probe checks the health of a running process.
//
// This file decides when a probe runs, and when its failures count.
package probe

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Observer receives what the probes find out. It is called from the goroutine of Monitor.
type Observer interface {
	// Healthy is called after the first successful probe, and again after each recovery from Unhealthy.
	Healthy()
	// Steady is called when the process has been healthy for health.steady.
	Steady()
	Unhealthy(why error)
	// Silent is called with true while the probes time out and the process has open requests, and with false afterwards.
	Silent(bool)
	// Unresponsive is called with the reason when the process answers neither probes nor visitors, and with nil
	// when it answers again. This is not a failure yet, because the process may be busy with one long request.
	Unresponsive(why error)
	// Warn is called when a probe succeeds, but its result says little about the service's health.
	Warn(code wire.WarningCode, text string)
}

// Probe is one way to check health. The zero value always succeeds.
type Probe struct {
	run   func(context.Context) error
	least time.Duration // the minimum interval between probes while the process starts
	every time.Duration // the interval between probes once the process is steady
	// If set, watch and watchEvery are used instead of the fields `run` and `every` once the process has become steadily healthy.
	watch      func(context.Context) error
	watchEvery time.Duration
	silence    *silence // optional
	// neverGivesUp keeps the process running even if it misses the health.within deadline, because a database may take a long time to recover.
	neverGivesUp bool
}

const (
	// The defaults of health.timeout and health.interval.
	probeTimeout, probeInterval, checkInterval = 5 * time.Second, 2 * time.Second, 10 * time.Second
	// missesAllowed is how many probes in a row may fail before a steady process counts as unhealthy.
	missesAllowed = 2
)

// Command returns a probe that runs a service's `check`.
func Command(health model.Health, check func(context.Context) error) Probe {
	return Probe{run: check, least: 200 * time.Millisecond, every: cmp.Or(time.Duration(health.Interval), checkInterval)}
}

// Monitor probes a process and reports its health to o until ctx is done. It returns early if the process stays
// unhealthy for health.Within. A TCP service is the exception, and is monitored however long it is unhealthy.
func (p Probe) Monitor(ctx context.Context, health model.Health, o Observer) error {
	var steady time.Duration
	if health.Steady != nil {
		steady = time.Duration(*health.Steady)
	}
	for {
		if err := p.awaitHealth(ctx, time.Duration(health.Within)); err != nil && p.neverGivesUp && ctx.Err() == nil {
			o.Unhealthy(err)
			continue
		} else if err != nil {
			return err
		}
		p.silence.reset()
		o.Healthy()
		err := p.holdHealth(ctx, steady)
		if err == nil {
			o.Steady()
			err = p.awaitFailure(ctx)
		}
		// Wait briefly, because a probe often fails just before the process's exit is known, and the exit status explains more.
		if backoff.Sleep(ctx, 100*time.Millisecond) != nil {
			return ctx.Err()
		}
		o.Unhealthy(fmt.Errorf("it stopped being healthy: %w", err))
	}
}

func (p Probe) awaitHealth(ctx context.Context, within time.Duration) error {
	if p.run == nil {
		return ctx.Err()
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, p.silence.remaining(within))
	defer cancel()
	for last := error(nil); ; {
		err := p.run(ctx)
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil {
			last = err
		}
		// The pause grows with the time since the start, so probing delays the result by at most a tenth of the start-up time.
		if backoff.Sleep(ctx, max(p.least, min(time.Since(began)/10, p.every/8))) != nil {
			return fmt.Errorf("it was not healthy within %s: %w; the limit is health.within", within, last)
		}
	}
}

func (p Probe) holdHealth(ctx context.Context, steady time.Duration) error {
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

func (p Probe) awaitFailure(ctx context.Context) error {
	if p.run == nil {
		<-ctx.Done()
		return ctx.Err()
	}
	run := p.run
	if p.watch != nil {
		run = p.watch
	}
	for misses := 0; backoff.Sleep(ctx, p.pause(misses)) == nil; {
		p.silence.beginProbe()
		err := run(ctx)
		if excused := p.silence.observe(err); excused || err == nil {
			misses = 0
		} else if misses++; misses > missesAllowed {
			return fmt.Errorf("%d probes in a row failed: %w", misses, err)
		}
	}
	return ctx.Err()
}

// pause returns the time until the next probe of a steady process. It is shorter while the process's health is in doubt.
func (p Probe) pause(misses int) time.Duration {
	if p.silence.inDoubt() {
		misses = max(misses, 1)
	}
	if misses > 0 {
		return p.every >> misses
	}
	// Ending on a common tick lets one wake-up serve several processes. With eight ticks to an interval, a host's
	// applications are still not all probed at once.
	interval := cmp.Or(p.watchEvery, p.every)
	return tasks.ToTick(interval, interval/8)
}
