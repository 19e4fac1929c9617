// This file tracks the goroutines that wait for the Raft library, so that Close can wait for them.

package raftnode

import (
	"sync"
	"time"
)

// callGroup is like a sync.WaitGroup, except that it can refuse new goroutines and that waiting for it times out.
type callGroup struct {
	mu     sync.Mutex
	closed bool
	active int
	idle   chan struct{} // non-nil while drain is waiting
}

// start runs f in a new goroutine. After drain has been called, it does nothing and returns false.
func (g *callGroup) start(f func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}
	g.active++
	go func() {
		defer g.done()
		f()
	}()
	return true
}

func (g *callGroup) done() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.active--; g.active == 0 && g.idle != nil {
		close(g.idle)
		g.idle = nil
	}
}

// drain refuses new goroutines, and waits until the running ones have returned or the timeout expires.
func (g *callGroup) drain(timeout time.Duration) {
	g.mu.Lock()
	g.closed = true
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
	case <-time.After(timeout):
	}
}
