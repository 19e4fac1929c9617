//go:build !linux

// On systems other than Linux, repositories in local folders are only polled.

package git

import "context"

// Watch only blocks until ctx is done on this platform.
func (g *Git) Watch(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return nil
}

func (w *watcher) add(_, _ string) {}
