// This file tracks an actor together with the goroutines that it has started.

package actors

import (
	"sync"
)

// waitGroup tracks an actor and its goroutines. It calls its callback once the actor has stopped and all goroutines have returned.
type waitGroup struct {
	mu    sync.Mutex
	open  int // the running goroutines, plus one for the actor
	wg    *sync.WaitGroup
	ended func()
}

func newWaitGroup(wg *sync.WaitGroup, ended func()) *waitGroup {
	wg.Add(1)
	return &waitGroup{open: 1, wg: wg, ended: ended}
}

// start runs f in a new goroutine, or returns false if the group has already finished. f must not panic.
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

// done decrements the count, and calls l.ended when it reaches zero. It is called once for the stopped
// actor, and once by each goroutine just before it returns.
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
