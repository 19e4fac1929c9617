// Package tasks tracks goroutines, so that their owner can wait for them when it closes and can receive their panics.
package tasks

import (
	"sync"
	"time"
)

// Group is a wait group that rejects new tasks once Refuse or Wait has been called. The zero value is ready to use.
type Group struct {
	mu     sync.Mutex
	ending bool
	active int
	idle   chan struct{} // created by the first waiter, and closed when the last task ends
}

// Begin registers a task, or returns false if the group is stopping. After it returns true, call End exactly once.
func (g *Group) Begin() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ending {
		return false
	}
	g.active++
	return true
}

// End marks a task as finished.
func (g *Group) End() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.active == 0 {
		panic("tasks: End without Begin")
	}
	g.active--
	if g.active == 0 && g.idle != nil {
		close(g.idle)
	}
}

// Go runs f as a task on a new goroutine, or returns false if the group is stopping.
func (g *Group) Go(f func()) bool {
	if !g.Begin() {
		return false
	}
	go func() {
		defer g.End()
		f()
	}()
	return true
}

// Refuse makes the group reject new tasks.
func (g *Group) Refuse() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ending = true
}

// Wait makes the group reject new tasks, and waits until the running ones have finished.
func (g *Group) Wait() { g.wait(nil) }

// WaitAtMost is like Wait, but it returns after the timeout even if tasks are still running.
func (g *Group) WaitAtMost(timeout time.Duration) { g.wait(time.After(timeout)) }

func (g *Group) wait(expired <-chan time.Time) {
	g.mu.Lock()
	g.ending = true
	if g.active == 0 {
		g.mu.Unlock()
		return
	}
	if g.idle == nil {
		g.idle = make(chan struct{})
	}
	idle := g.idle
	g.mu.Unlock()
	select {
	case <-idle:
	case <-expired:
	}
}
