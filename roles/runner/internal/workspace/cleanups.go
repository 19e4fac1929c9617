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

// holder is a pending cleanup that still occupies a workspace path and a store of image layers. The
// next job of the same family (jobs that share caches) needs both.
type holder struct {
	family   string
	hurry    func()
	released chan struct{}
}

func newCleanups(slots int) *cleanups {
	return &cleanups{room: make(chan struct{}, 2*slots), holding: map[*holder]bool{}}
}

// hurry starts delayed cleanups immediately. If family is not empty, it starts only those of that family, which is a group
// of jobs that share caches. It returns one channel per cleanup, which is closed when the cleanup no longer holds its path.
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

// hold makes await block for the given cache family until the returned function is called. The returned channel is closed when a job starts waiting.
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

// start runs a cleanup in the background. It waits while too many are in progress.
func (c *cleanups) start(cleanup func()) (ended <-chan struct{}) {
	select {
	case c.room <- struct{}{}:
	default: // The limit is reached. Hurry the other cleanups, which may only be waiting for TidyDelay.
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
