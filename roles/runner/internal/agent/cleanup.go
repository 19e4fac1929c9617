// What follows an attempt's work and need not delay its result: keeping its store of layers, and removing its directories.

package agent

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const (
	// cleanupWait is how long a result waits for the cleanup. That of most jobs is over by then.
	cleanupWait = 10 * time.Millisecond
	// cleanupRest leaves the machine to the result, and to what it starts, before a store of layers is tidied.
	cleanupRest = 2 * time.Second
)

// cleanups are those that are under way.
type cleanups struct {
	running sync.WaitGroup
	room    chan struct{} // a token for each, so that directories do not pile up faster than they are removed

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

// hurry ends the rest of a family's cleanups, or of all for "". It returns the channels that say when they have released.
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

// await returns when the earlier jobs of a family have given back their paths and caches, or when ctx ends.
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

// cleanUp ends an attempt of which no process runs. It calls done when all is removed, which may be after it has returned.
func (a *Agent) cleanUp(j job, w workspace, layers *heldCache, done func()) {
	wanted, release := a.cleanups.hold(j.cacheFamily())
	select {
	case a.cleanups.room <- struct{}{}:
	default: // the others may only be resting
		a.cleanups.hurry("")
		a.cleanups.room <- struct{}{}
	}
	ended := make(chan struct{})
	a.cleanups.running.Go(func() {
		defer close(ended)
		defer func() { <-a.cleanups.room }()
		defer done()
		defer release()
		if dir := j.place.runtimeDir; dir != "" {
			a.warn("a job's XDG_RUNTIME_DIR could not be removed", a.workspaceAt(dir).remove())
		}
		if layers != nil {
			select {
			case <-wanted:
			case <-time.After(cleanupRest):
			}
			a.warn("a job's store of layers is not kept", a.keepLayers(*layers, w))
		}
		// The next job of the family gets the same path, and must not wait for a large tree to be removed.
		moved := filepath.Join(filepath.Dir(w.root), j.place.lease+".ended")
		if j.cacheFamily() != "" && os.Rename(w.root, moved) == nil {
			a.places.release(j.place, true)
			release()
			a.warn("a working directory could not be removed", a.clear(a.workspaceAt(moved)))
			return
		}
		err := a.clear(w)
		a.warn("a working directory could not be removed", err)
		a.places.release(j.place, err == nil)
	})
	if layers == nil {
		select {
		case <-ended:
		case <-time.After(cleanupWait):
		}
	}
}
