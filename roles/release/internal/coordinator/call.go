// This file calls publishers in such a way that they cannot block or crash the coordinator role.

package coordinator

import (
	"context"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// firstBackoff is the pause after the first failed attempt.
const firstBackoff = 250 * time.Millisecond

// call runs a publisher's method in a goroutine, and abandons it if the timeout expires or ctx is cancelled. Otherwise
// an uninterruptible system call, as on a dead file server, would keep the role from stopping. An abandoned call may
// safely complete later, because publishers never overwrite files and update a channel's pointer by compare-and-swap.
func call[T any](ctx context.Context, timeout time.Duration, method func(context.Context) (T, error)) (T, error) {
	var zero, value T
	if err := ctx.Err(); err != nil {
		return zero, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no answer within %s", timeout))
	defer cancel()
	done := tasks.Async(func() (err error) {
		value, err = method(ctx)
		return err
	})
	select {
	case err := <-done:
		if p, panicked := err.(*tasks.Panic); panicked { // A panic counts as a failed attempt.
			return zero, fmt.Errorf("the publisher panicked: %v", p.Value)
		}
		return value, err
	case <-ctx.Done():
		return zero, context.Cause(ctx)
	}
}

// do is like call, for a method that returns only an error.
func do(ctx context.Context, timeout time.Duration, method func(context.Context) error) error {
	_, err := call(ctx, timeout, func(ctx context.Context) (struct{}, error) { return struct{}{}, method(ctx) })
	return err
}
