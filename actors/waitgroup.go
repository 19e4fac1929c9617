// A wait group for one actor and the goroutines that it started.

package actors

import (
	"sync"
)

// waitGroup ends when its actor has stopped and every goroutine has returned. The last to finish calls
// ended.
type waitGroup struct {
	mu    sync.Mutex
	open  int // the actor counts as one
	wg    *sync.WaitGroup
	ended func()
}

func newWaitGroup(wg *sync.WaitGroup, ended func()) *waitGroup {
	wg.Add(1)
	return &waitGroup{open: 1, wg: wg, ended: ended}
}

// start runs f on a goroutine, or returns false if the group has ended. f must not panic.
func (l *waitGroup) start(f func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == 0 {
		return false
	}
	l.open++
	l.wg.Add(1)
	go func() {
		defer l.done()
		f()
	}()
	return true
}

// done is called once by the actor, and by every goroutine as its last act.
func (l *waitGroup) done() {
	defer l.wg.Done()
	l.mu.Lock()
	l.open--
	last := l.open == 0
	l.mu.Unlock()
	if last {
		l.ended()
	}
}
