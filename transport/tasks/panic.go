// This file runs goroutines whose panic is passed to the goroutine that waits for them, instead of crashing the process.

package tasks

import (
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// Panic is a recovered panic.
type Panic struct {
	Value any
	Stack []byte // the stack of the goroutine that panicked first

	logged atomic.Bool
}

func (p *Panic) Error() string { return fmt.Sprintf("panic: %v", p.Value) }

// Unlogged reports whether the caller should log the panic, and returns true only once. This avoids
// duplicate log entries when a panic is passed on through several goroutines.
func (p *Panic) Unlogged() bool { return p.logged.CompareAndSwap(false, true) }

// Protect calls f, and returns a panic of f as a *Panic.
func Protect(f func() error) (err error) {
	defer func() {
		switch v := recover().(type) {
		case nil:
		case *Panic:
			err = v
		default:
			err = &Panic{Value: v, Stack: debug.Stack()}
		}
	}()
	return f()
}

// Children is like a sync.WaitGroup for the goroutines that one parent starts. If one of
// them panics, Wait panics in the parent. The zero value is ready.
type Children struct {
	// Abort, if set, is called when one of the goroutines panics. Use it to unblock the parent or sibling
	// goroutines that may be waiting for the one that panicked.
	Abort func(error)

	wg    sync.WaitGroup
	first atomic.Pointer[Panic]
}

// Go runs f on a new goroutine.
func (c *Children) Go(f func()) {
	c.wg.Go(func() {
		p, panicked := Protect(func() error { f(); return nil }).(*Panic)
		if panicked && c.first.CompareAndSwap(nil, p) && c.Abort != nil {
			c.Abort(p)
		}
	})
}

// Wait returns when all children have returned. If one has panicked, Wait panics with its *Panic.
func (c *Children) Wait() {
	c.wg.Wait()
	if p := c.first.Swap(nil); p != nil {
		panic(p)
	}
}

// Async runs f on a new goroutine, for an owner that may stop waiting. The channel receives f's error, or its panic as a *Panic.
func Async(f func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- Protect(f) }()
	return result
}
