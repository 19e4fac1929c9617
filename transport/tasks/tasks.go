// Package tasks tracks goroutines, so that their owner can wait for them when it closes and can receive their panics.
package tasks

import "sync"

// Group is a wait group that rejects new tasks once Refuse or Wait has been called. The zero value is ready to use.
type Group struct {
	mu     sync.Mutex
	ending bool
	wg     sync.WaitGroup
}

// Begin registers a task, or returns false if the group is stopping. After it returns true, call End exactly once.
func (g *Group) Begin() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ending {
		return false
	}
	g.wg.Add(1)
	return true
}

// End marks a task as finished.
func (g *Group) End() { g.wg.Done() }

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
func (g *Group) Wait() {
	g.Refuse()
	g.wg.Wait()
}
