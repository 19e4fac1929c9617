// This file tracks background cleanups, for which the next job of the same cache family must wait.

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

// holder is a cleanup that still has the path and the store of layers which the next job of its family would use.
type holder struct {
	family   string
	hurry    func()
	released chan struct{}
}

func newCleanups(slots int) *cleanups {
	return &cleanups{room: make(chan struct{}, 2*slots), holding: map[*holder]bool{}}
}

// hurry skips the delay of a family's cleanups, or of all cleanups if family is empty. The returned channels are closed
// when they have released their paths.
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

// await returns when the earlier jobs of a family have given back their paths and caches, or when ctx is done.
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

// hold makes await wait until release is called. wanted is closed when somebody waits.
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
	default: // the others may only be waiting for TidyDelay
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
