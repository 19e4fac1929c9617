// The daemon's goroutines outside the actor tree, and what their errors and panics lead to.

package daemon

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// background runs f until Stop, and starts it again after a panic. An error ends the daemon.
func (d *Daemon) background(name string, f func(context.Context) error) {
	d.vital(name, d.restarting(name, f))
}

// vital runs f once, until Stop. It is for work that cannot be started again: an error or a panic stops the daemon in order.
func (d *Daemon) vital(name string, f func(context.Context) error) {
	d.work.Go(func() {
		if err := d.protect(name, func() error { return f(d.ctx) }); err != nil && d.ctx.Err() == nil {
			d.fail(fmt.Errorf("%s: %w", name, err))
		}
	})
}

// aside runs a short piece of work that outlives its request. A panic is logged.
func (d *Daemon) aside(f func()) {
	d.work.Go(func() { _ = d.protect("diagnosis", func() error { f(); return nil }) })
}

// restarting returns a function that calls f until f returns without a panic.
func (d *Daemon) restarting(name string, f func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		pause := backoff.Pause{First: 250 * time.Millisecond, Limit: 30 * time.Second}
		for {
			err := d.protect(name, func() error { return f(ctx) })
			if !errors.As(err, new(*tasks.Panic)) || pause.Sleep(ctx) != nil {
				return err
			}
		}
	}
}

// protect logs a panic of f with its stack, and returns it as an error.
func (d *Daemon) protect(name string, f func() error) error {
	err := tasks.Protect(f)
	if p := (*tasks.Panic)(nil); errors.As(err, &p) && p.Unlogged() {
		d.log.Error("background work panicked", "work", name, "reason", p.Value, "stack", string(p.Stack))
	}
	return err
}
