// This file contains the middleware of every actor. It counts messages, and prevents a panic from restarting a stopping
// actor or blocking its parent.

package actors

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"runtime/pprof"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/cluster/model"
)

// props returns the properties for spawning one actor. Every actor of this package is created through it, and the
// result must be used only once.
func (s *System) props(rec *record, producer actor.Producer) *actor.Props {
	rec.labels = pprof.WithLabels(context.Background(), pprof.Labels(Label, rec.path))
	return actor.PropsFromProducer(producer,
		actor.WithMailbox(func() actor.Mailbox {
			return newMailbox(s, rec)
		}),
		// Register the actor in OnInit, which runs only if the actor's name is unique. protoactor calls the
		// producer function even for a duplicate name, so registering there would be wrong.
		actor.WithOnInit(func(actor.Context) { s.registry.add(rec, s.cfg.Now()) }),
		actor.WithReceiverMiddleware(func(next actor.ReceiverFunc) actor.ReceiverFunc {
			return func(c actor.ReceiverContext, env *actor.MessageEnvelope) { s.receive(rec, next, c, env) }
		}),
	)
}

// receive passes one message to an actor.
//
// A panic is logged with its stack. If the actor is running, the panic is then passed on to its supervisor. If the
// actor is stopping or restarting, the panic is swallowed, because the engine would restart an actor that panics while
// it stops, and would never notify the parent of one that panics in Stopped. A panic of the root exits the process.
//
// Work that arrives after Stopping is refused, because the engine still delivers it while the actor waits for its
// children.
func (s *System) receive(rec *record, next actor.ReceiverFunc, c actor.ReceiverContext, env *actor.MessageEnvelope) {
	if rec.done.Load() {
		return // Ignore messages after the actor has stopped. A Restart that was already in flight would otherwise revive it.
	}
	// Set the pprof labels, because the actor engine starts this goroutine, and it would otherwise inherit the labels of the message's sender.
	pprof.SetGoroutineLabels(rec.labels)
	msg := env.Message
	queued := fromMailbox(msg)
	if queued {
		rec.taken(msg)
	}
	rec.messages.Add(1)
	s.trackLifecycle(rec, msg)
	defer func() {
		reason := recover()
		if queued {
			rec.handled()
		}
		if _, ok := msg.(*actor.Stopped); ok {
			s.unregister(rec)
		}
		if reason != nil {
			s.panicked(rec, msg, reason)
		}
	}()
	if queued && rec.isLeaving() {
		s.discard(rec, msg)
		return
	}
	rec.crashIfRequested()
	if queued && s.handleChaos(msg) {
		return
	}
	next(c, env)
}

// trackLifecycle updates the actor's status record before the actor handles a lifecycle message, such as Stopping.
func (s *System) trackLifecycle(rec *record, msg any) {
	switch msg.(type) {
	case *actor.Started:
		rec.mu.Lock()
		rec.leaving = false
		rec.mu.Unlock()
	case *actor.Stopping, *actor.Restarting:
		rec.mu.Lock()
		rec.leaving = true
		rec.mu.Unlock()
		if rec.onStopping != nil {
			rec.onStopping()
		}
	}
}

func (s *System) unregister(rec *record) {
	rec.done.Store(true)
	s.registry.remove(rec)
	if rec.onStopped != nil {
		rec.onStopped()
	}
}

func (s *System) panicked(rec *record, msg, reason any) {
	rec.failed(reason, false)
	s.log.Error("actor panicked", "actor", rec.path, "message", typeName(msg),
		"reason", reason, "stack", string(debug.Stack()))
	switch {
	case rec.kind == model.KindRoot:
		s.die(fmt.Sprint(reason))
	case !rec.isLeaving():
		panic(reason)
	}
}

// discard drops a message that was sent to a stopping actor. If the message carries a function from System.Do, the
// caller of Do receives an error.
func (s *System) discard(rec *record, msg any) {
	switch m := msg.(type) {
	case *work:
		m.refuse(errRoleStopped)
	case *tick, *actor.PoisonPill:
	default:
		s.log.Debug("message to a stopping actor dropped", "actor", rec.path, "message", typeName(msg))
	}
}

var errCrashRequested = errors.New("crash requested")
