//go:build !linux

// On systems other than Linux, repositories in local folders are only polled.

package git

import "context"

// Watch is not supported on this platform. It just blocks until ctx is done.
func (g *Git) Watch(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return nil
}

func (w *watcher) add(_, _ string) {}
