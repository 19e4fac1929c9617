// This file tracks background cleanups, for which the next job that uses the same caches must wait.

package workspace

import (
	"context"
	"sync"
)

type cleanups struct {
	running sync.WaitGroup
	room    chan struct{} // a semaphore, so that directories do not pile up faster than they are removed

	mu      sync.Mutex
	holding map[*holder]bool
}

// holder represents a job's unfinished cleanup, which still occupies the job's workspace path and image
// layer store. The next job of the same family needs both. A family is a group of jobs that share caches.
type holder struct {
	family   string
	hurry    func()
	released chan struct{}
}

func newCleanups(slots int) *cleanups {
	return &cleanups{room: make(chan struct{}, 2*slots), holding: map[*holder]bool{}}
}

// hurry starts the delayed cleanups of workspaces immediately. A non-empty family limits this to one group of jobs
// that share caches. It returns one channel per cleanup, which is closed when the workspace's path is free again.
func (c *cleanups) hurry(family string) (released []<-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for h := range c.holding {
		if family == "" || h.family == family {
			h.hurry()
			released = append(released, h.released)
		}
	}
	return released
}

// await waits until earlier jobs with the same caches (the same family) have released their paths and caches, or until ctx is done.
func (c *cleanups) await(ctx context.Context, family string) {
	if family == "" {
		return
	}
	for _, released := range c.hurry(family) {
		select {
		case <-released:
		case <-ctx.Done():
		}
	}
}

// hold marks a cache family as busy, so that jobs which need it block in await until release is
// called. The channel `wanted` is closed when a job starts waiting.
func (c *cleanups) hold(family string) (wanted <-chan struct{}, release func()) {
	hurried := make(chan struct{})
	h := &holder{family: family, hurry: sync.OnceFunc(func() { close(hurried) }), released: make(chan struct{})}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holding[h] = true
	return hurried, sync.OnceFunc(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.holding, h)
		close(h.released)
	})
}

// start runs a cleanup in the background. If too many cleanups are running, start first blocks until one finishes.
func (c *cleanups) start(cleanup func()) (ended <-chan struct{}) {
	select {
	case c.room <- struct{}{}:
	default: // Too many cleanups are pending. Make room by starting those that are still waiting for TidyDelay.
		c.hurry("")
		c.room <- struct{}{}
	}
	done := make(chan struct{})
	c.running.Go(func() {
		defer close(done)
		defer func() { <-c.room }()
		cleanup()
	})
	return done
}
