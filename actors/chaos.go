// This file lets a test crash or block an actor. It has an effect only with Config.AllowCrash.

package actors

import (
	"errors"
	"fmt"

	"github.com/forgeyard/forgeyard/cluster/model"
)

// wakeUp is an empty message that System.Crash sends to an actor. The actor panics only when it receives a message, and
// an idle one might receive no other.
type wakeUp struct{}

// stall blocks an actor's handler until release is closed.
type stall struct{ release <-chan struct{} }

var errNoChaos = errors.New("actors: injecting crashes requires Config.AllowCrash")

// Crash injects a panic into the actor, loop or worker at path. An actor panics at its next message. A loop panics when it next
// reads [Entry.CrashRequests]. A worker has its context cancelled, and panics when its function returns or is started again.
func (s *System) Crash(path string) error {
	rec, err := s.chaosTarget(path)
	if err != nil {
		return err
	}
	switch rec.kind {
	case model.KindLoop:
		select {
		case rec.crashRequests <- errCrashRequested:
		default: // A crash is already pending.
		}
	case model.KindWorker:
		rec.crash.Store(1)
		rec.mu.Lock()
		defer rec.mu.Unlock()
		if rec.interrupt != nil {
			rec.interrupt()
		}
	default:
		rec.crash.Store(1)
		s.send(path, &wakeUp{})
	}
	return nil
}

func (r *record) crashIfRequested() {
	if n := r.crash.Load(); n > 0 && r.crash.CompareAndSwap(n, n-1) {
		panic(errCrashRequested)
	}
}

// Stall blocks the actor at path inside a message handler until release is closed, as if the handler were stuck in a
// call.
func (s *System) Stall(path string, release <-chan struct{}) error {
	rec, err := s.chaosTarget(path)
	if err != nil {
		return err
	}
	if rec.kind == model.KindLoop || rec.kind == model.KindWorker {
		return fmt.Errorf("actors: %q is a %s, and has no mailbox", path, rec.kind)
	}
	s.send(path, &stall{release})
	return nil
}

func (s *System) chaosTarget(path string) (*record, error) {
	if !s.cfg.AllowCrash {
		return nil, errNoChaos
	}
	rec, ok := s.registry.get(path)
	if !ok {
		return nil, fmt.Errorf("actors: no actor has the path %q", path)
	}
	return rec, nil
}

// handleChaos handles a wakeUp or stall message, and reports whether msg was one of those.
func (s *System) handleChaos(msg any) bool {
	switch m := msg.(type) {
	case *wakeUp: // Ignore it. A wakeUp gets this far only if an earlier message has already triggered the injected crash.
		return true
	case *stall:
		<-m.release
		return true
	}
	return false
}
