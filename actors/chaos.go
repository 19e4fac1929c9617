// Chaos: how a test kills or hangs an actor. Honoured only with Config.AllowCrash.

package actors

import (
	"errors"
	"fmt"
)

// wakeUp wakes an actor that has a crash pending.
type wakeUp struct{}

// stall keeps an actor's handler busy until release closes.
type stall struct{ release <-chan struct{} }

var errNoChaos = errors.New("actors: crashes are not allowed here")

// Crash makes the entry at path panic. An actor panics at its next message, whichever that is, and a loop when it next
// looks at Entry.CrashRequests. A worker's context ends, and the worker panics when its work returns or starts again.
func (s *System) Crash(path string) error {
	rec, err := s.victim(path)
	if err != nil {
		return err
	}
	switch rec.kind {
	case KindLoop:
		select {
		case rec.crashRequests <- errCrashRequested:
		default: // a crash is pending already
		}
	case KindWorker:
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

// Stall keeps the actor at path busy with one message until release closes, as
// a handler stuck in a call would.
func (s *System) Stall(path string, release <-chan struct{}) error {
	rec, err := s.victim(path)
	if err != nil {
		return err
	}
	if rec.kind == KindLoop || rec.kind == KindWorker {
		return fmt.Errorf("actors: %q is a %s, and has no mailbox", path, rec.kind)
	}
	s.send(path, &stall{release})
	return nil
}

func (s *System) victim(path string) (*record, error) {
	if !s.cfg.AllowCrash {
		return nil, errNoChaos
	}
	rec, ok := s.registry.get(path)
	if !ok {
		return nil, fmt.Errorf("actors: no actor %q", path)
	}
	return rec, nil
}

// misbehave does what a chaos message asks for and reports whether msg was one.
func (s *System) misbehave(msg any) bool {
	switch m := msg.(type) {
	case *wakeUp: // the crash that came with it was for an earlier message
		return true
	case *stall:
		<-m.release
		return true
	}
	return false
}
