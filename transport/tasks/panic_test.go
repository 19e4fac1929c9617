// This file tests that a goroutine's panic reaches the goroutine that waits for it, with the original stack trace.

package tasks_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

func explode() { panic("boom") }

func TestChildPanicPropagatesToItsParents(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	siblingEnded := false
	err := <-tasks.Async(func() error {
		children := tasks.Children{Abort: cancel}
		children.Go(func() { <-ctx.Done(); siblingEnded = true })
		children.Go(func() {
			var grandchildren tasks.Children
			grandchildren.Go(explode)
			grandchildren.Wait()
		})
		children.Wait()
		return nil
	})
	var p *tasks.Panic
	require.ErrorAs(t, err, &p)
	require.EqualError(t, err, "panic: boom")
	require.Contains(t, string(p.Stack), "explode")
	require.True(t, siblingEnded, "Wait must wait for all children first")
}
