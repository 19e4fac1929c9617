// This file contains the state that all parts of a node share: whether it is running, has failed or only observes.

package raftnode

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/cluster"
)

// lifecycle tells the components of a node when to stop, and lets any of them report a fatal error. It refers to no other component.
type lifecycle struct {
	cfg *Config

	// running is cancelled by Close.
	running context.Context
	stop    context.CancelFunc
	// healthy is a context that is cancelled by Close or by the first fatal error. The field `failure` holds that error.
	healthy       context.Context
	markUnhealthy context.CancelFunc
	failure       atomic.Pointer[cluster.Error]

	// observed is the view that an observer last fetched from the leader. It is nil on every other node.
	observed atomic.Pointer[cluster.View]
	// changes is notified when the view, the leadership or the node's condition changes.
	changes cluster.Hints

	// loops tracks the background goroutines that exit promptly when the context "running" is cancelled.
	loops sync.WaitGroup
	// diskLoops tracks the goroutines that write to the disk, which can block for as long as the disk hangs.
	diskLoops sync.WaitGroup
}

func newLifecycle(cfg *Config) *lifecycle {
	l := &lifecycle{cfg: cfg}
	l.running, l.stop = context.WithCancel(context.Background())
	l.healthy, l.markUnhealthy = context.WithCancel(l.running)
	return l
}

func (l *lifecycle) closed() bool { return l.running.Err() != nil }

func (l *lifecycle) failed() bool { return l.failure.Load() != nil }

// active reports whether the node has neither failed nor been closed.
func (l *lifecycle) active() bool { return !l.failed() && !l.closed() }

// usable returns an error if the node is closed, has failed or is an observer.
func (l *lifecycle) usable() error {
	if l.closed() {
		return cluster.ErrEngineClosed
	}
	if e := l.failure.Load(); e != nil {
		return e
	}
	if l.observed.Load() != nil {
		return ErrNotPermitted.Because("this node is an observer; ask a voter")
	}
	return nil
}

// fail records a fatal error. From then on, this node never leads, and never treats its view as current. Only the first error is kept.
func (l *lifecycle) fail(e *cluster.Error) {
	if !l.failure.CompareAndSwap(nil, e) {
		return
	}
	l.markUnhealthy()
	l.cfg.Logger.Error("this node has stopped taking part in coordination after a fatal error", "code", e.Code, "error", e, "hint", e.Hint)
	l.changes.Notify()
}

// exit records a fatal error and exits the process with the given code. In tests, where Config.Exit returns, exit returns too.
func (l *lifecycle) exit(code int, e *cluster.Error) {
	l.fail(e)
	l.cfg.Exit(code, e.Error())
}

// observe replaces the view of a node that is an observer, and so has no Raft log of its own.
func (l *lifecycle) observe(v cluster.View) {
	old := l.observed.Swap(&v)
	if old == nil || old.Index != v.Index || old.KnownLeader != v.KnownLeader {
		l.changes.Notify()
	}
}

// wake sends a wake-up on a channel of capacity 1, unless one is already pending.
func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
