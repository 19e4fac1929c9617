// This file contains the limit of a pool: how many of its workers may run at a time.

package loop

import (
	"context"
	"sync"
	"time"
)

const (
	// maxActive is how many workers of a pool run at a time. The others wait for their turn, in order.
	maxActive = 16
	// slowAfter is how long a worker counts towards maxActive. After that, another worker may start, so
	// that a few slow items cannot hold up the rest.
	slowAfter = time.Second
	// maxWorkers limits the total number of workers, including slow ones that no longer count towards maxActive.
	maxWorkers = 256
)

type slots struct{ active, all chan struct{} }

func newSlots() slots {
	return slots{active: make(chan struct{}, maxActive), all: make(chan struct{}, maxWorkers)}
}

// take waits for a free worker slot, and returns a function that frees it. It returns nil if ctx is done first.
func (s slots) take(ctx context.Context) (release func()) {
	select {
	case s.all <- struct{}{}:
	case <-ctx.Done():
		return nil
	}
	select {
	case s.active <- struct{}{}:
	case <-ctx.Done():
		<-s.all
		return nil
	}
	leave := sync.OnceFunc(func() { <-s.active })
	slow := time.AfterFunc(slowAfter, leave)
	return func() {
		slow.Stop()
		leave()
		<-s.all
	}
}
