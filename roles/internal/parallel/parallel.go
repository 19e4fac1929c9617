// Package parallel runs many calls at a time, up to a limit, to hide the round trips to a distant store.
package parallel

import (
	"context"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Requests is the usual number of small requests to send to an S3 bucket concurrently.
const Requests = 32

// Group runs functions concurrently, and cancels the rest when one fails. If a function panics, Wait re-raises the
// panic in its caller, where a supervisor can recover from it. With errgroup, the panic would kill the whole daemon.
type Group struct {
	ctx      context.Context
	fail     context.CancelCauseFunc
	slots    chan struct{}
	children tasks.Children
}

// NewGroup returns a group that runs at most limit functions at a time. The caller must call Wait.
func NewGroup(ctx context.Context, limit int) *Group {
	g := &Group{slots: make(chan struct{}, limit)}
	g.ctx, g.fail = context.WithCancelCause(ctx)
	g.children.Abort = g.fail
	return g
}

// Go waits for a free slot and starts f. After a failure it starts nothing, and returns the first error.
func (g *Group) Go(f func(context.Context) error) error {
	select {
	case g.slots <- struct{}{}:
	case <-g.ctx.Done():
	}
	if err := context.Cause(g.ctx); err != nil {
		return err
	}
	g.children.Go(func() {
		defer func() { <-g.slots }()
		if err := f(g.ctx); err != nil {
			g.fail(err)
		}
	})
	return nil
}

// Wait waits for all functions, and returns the first error. If the caller passes a non-nil error, Wait cancels the functions first.
func (g *Group) Wait(err error) error {
	defer g.fail(nil)
	if err != nil {
		g.fail(err)
	}
	g.children.Wait()
	return context.Cause(g.ctx)
}

// Each calls f with every index below n, at most limit at a time, and returns the first error.
func Each(ctx context.Context, limit, n int, f func(ctx context.Context, i int) error) error {
	g := NewGroup(ctx, limit)
	for i := range n {
		if g.Go(func(ctx context.Context) error { return f(ctx, i) }) != nil {
			break
		}
	}
	return g.Wait(nil)
}

// All runs the functions at the same time, and returns the first error.
func All(ctx context.Context, functions ...func(context.Context) error) error {
	return Each(ctx, len(functions), len(functions), func(ctx context.Context, i int) error { return functions[i](ctx) })
}
