// This file manages a daemon's goroutines outside the actor tree, and the list of parts to stop.

package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// lifetime owns everything that must be stopped when the daemon stops.
type lifetime struct {
	log        *slog.Logger
	ctx        context.Context // the context of background work; cancelled before the parts are stopped
	cancel     context.CancelFunc
	work       sync.WaitGroup
	failed     chan error
	started    []startedPart
	supervised *actors.Background // restarts background work, and records its failures for `forgeyard cluster doctor`
}

type startedPart struct {
	name string
	stop func(context.Context) error
}

func newLifetime(out Outside) *lifetime {
	ctx, cancel := context.WithCancel(context.Background())
	return &lifetime{log: out.Logger, ctx: ctx, cancel: cancel, failed: make(chan error, 4), supervised: actors.NewBackground(out.Logger, out.Now)}
}

// onStop registers how to stop a part that has just started.
func (l *lifetime) onStop(name string, stop func(context.Context) error) {
	l.started = append(l.started, startedPart{name, stop})
}

// end stops the daemon's components in the reverse of their start order, and waits for its background goroutines.
func (l *lifetime) end(ctx context.Context, phase func(string)) error {
	l.cancel()
	var errs []error
	for _, part := range slices.Backward(l.started) {
		phase("end of " + part.name)
		errs = append(errs, part.stop(ctx))
	}
	phase("end of background work")
	l.work.Wait()
	return errors.Join(errs...)
}

// fail reports a fatal error to the code that started the daemon, which must then stop the daemon.
func (l *lifetime) fail(err error) {
	select {
	case l.failed <- err:
	default: // The daemon is already stopping.
	}
}

// background runs f until the daemon stops, and restarts it after a panic. An error stops the daemon.
func (l *lifetime) background(name string, f func(context.Context) error) {
	l.vital(name, func(ctx context.Context) error { return l.supervised.Run(ctx, name, f) })
}

// vital runs f once, until the daemon stops. It is for work that cannot be restarted, so an error or a panic causes a
// graceful shutdown.
func (l *lifetime) vital(name string, f func(context.Context) error) {
	l.work.Go(func() {
		if err := l.protect(name, func() error { return f(l.ctx) }); err != nil && l.ctx.Err() == nil {
			l.fail(fmt.Errorf("%s: %w", name, err))
		}
	})
}

// aside runs f in a background goroutine, and logs any panic. It is for short work that must continue after a request has been answered.
func (l *lifetime) aside(f func()) {
	l.work.Go(func() { _ = l.protect("diagnosis", func() error { f(); return nil }) })
}

// protect calls f. If f panics, protect logs the panic with its stack and returns it as an error.
func (l *lifetime) protect(name string, f func() error) error {
	err := tasks.Protect(f)
	if p := (*tasks.Panic)(nil); errors.As(err, &p) && p.Unlogged() {
		l.log.Error("background work panicked", "work", name, "reason", p.Value, "stack", string(p.Stack))
	}
	return err
}
