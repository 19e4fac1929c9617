// This file configures protoactor, the actor engine. It turns off its informational logs and its metrics, and counts
// its dead letters.

package actors

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/asynkron/protoactor-go/actor"
)

// throttleInterval is the lifetime of the goroutine that the engine starts for an undeliverable message.
const throttleInterval = time.Millisecond

func newProtoSystem(log *slog.Logger) *actor.ActorSystem {
	return actor.NewActorSystem(
		actor.WithLoggerFactory(func(*actor.ActorSystem) *slog.Logger { return slog.New(warnings{log.Handler()}) }),
		// Turn off the engine's own logging of undeliverable messages, because countDeadLetters logs them. The engine's
		// throttle starts a goroutine for each interval, so keep the interval short.
		actor.WithDeadLetterThrottleCount(0),
		actor.WithDeadLetterThrottleInterval(throttleInterval),
	)
}

// warnings is a log handler for the underlying actor library. It drops everything below the level
// Warn, because this package logs those events itself, in more detail.
type warnings struct{ next slog.Handler }

func (h warnings) Enabled(ctx context.Context, l slog.Level) bool {
	return l >= slog.LevelWarn && h.next.Enabled(ctx, l)
}
func (h warnings) Handle(ctx context.Context, r slog.Record) error { return h.next.Handle(ctx, r) }
func (h warnings) WithAttrs(a []slog.Attr) slog.Handler            { return warnings{h.next.WithAttrs(a)} }
func (h warnings) WithGroup(name string) slog.Handler              { return warnings{h.next.WithGroup(name)} }

// countDeadLetters counts and logs each of our messages that could not be delivered to an actor.
func (s *System) countDeadLetters() (stop func()) {
	sub := s.proto.EventStream.Subscribe(func(evt any) {
		letter, ok := evt.(*actor.DeadLetterEvent)
		if !ok {
			return
		}
		s.undelivered(letter.PID.GetId(), letter.Message)
	})
	return func() { s.proto.EventStream.Unsubscribe(sub) }
}

func (s *System) undelivered(to string, msg any) {
	switch m := msg.(type) {
	case actor.SystemMessage, *actor.PoisonPill, *tick, *poison, *instanceEnded, *swept:
		return // It is harmless to stop or wake an actor that has already stopped.
	case *work:
		m.refuse(errRoleStopped)
	}
	s.deadLetters.Add(1)
	s.log.Warn("a message could not be delivered to its actor", "to", to, "message", typeName(msg))
}

// ignored handles the default case of every actor's Receive method. It counts the message as unhandled, unless it is a lifecycle message.
func (s *System) ignored(rec *record, msg any) {
	if _, infrastructure := msg.(actor.AutoReceiveMessage); infrastructure || !fromMailbox(msg) {
		return
	}
	s.unhandled.Add(1)
	s.log.Warn("an actor received a message of a type that it does not handle", "actor", rec.path, "message", typeName(msg))
}

func typeName(msg any) string { return fmt.Sprintf("%T", msg) }
