// This file wraps protoactor's unbounded mailbox to count messages, coalesce ticks and limit queued work.

package actors

import (
	"time"

	"github.com/asynkron/protoactor-go/actor"
)

// tick tells an actor to reread its inputs. It carries no data, so a mailbox holds at most one.
type tick struct{}

// mailbox wraps the engine's unbounded mailbox. The engine's bounded mailbox would block the sender when it is full,
// whereas this one refuses work with ErrOverloaded.
//
// The engine registers an actor's name before its mailbox can take messages. A message posted in between would cause a
// nil dereference or be handled before Started, so senders wait until the mailbox has started.
type mailbox struct {
	actor.Mailbox
	sys     *System
	rec     *record
	started chan struct{} // closed once the mailbox is running and Started is queued
}

func newMailbox(s *System, rec *record) *mailbox {
	return &mailbox{Mailbox: actor.Unbounded()(), sys: s, rec: rec, started: make(chan struct{})}
}

// Start starts the mailbox and unblocks the senders. The actor library calls it as the last step of
// spawning an actor, after posting the Started message.
func (m *mailbox) Start() {
	m.Mailbox.Start()
	close(m.started)
}

// PostSystemMessage queues one of the engine's own messages.
func (m *mailbox) PostSystemMessage(msg any) {
	if _, ok := msg.(*actor.Started); !ok {
		<-m.started
	}
	m.Mailbox.PostSystemMessage(msg)
}

// PostUserMessage queues a message for the actor. It drops a tick if another tick is pending, and
// refuses work with ErrOverloaded if the queue already holds MaxWork items.
func (m *mailbox) PostUserMessage(msg any) {
	<-m.started
	switch w := actor.UnwrapEnvelopeMessage(msg).(type) {
	case *tick:
		if !m.rec.ticking.CompareAndSwap(false, true) {
			return
		}
	case *work:
		if m.rec.queued.Load() >= int64(m.rec.bound) {
			w.refuse(ErrOverloaded)
			return
		}
	}
	m.rec.posted(m.sys.cfg.Now())
	m.Mailbox.PostUserMessage(msg)
}

// posted records that a message was added to the actor's mailbox. Each call is later followed by one call of r.taken and one of r.handled.
func (r *record) posted(now time.Time) {
	r.queued.Add(1)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting = append(r.waiting, now)
}

// taken records that a message has left the queue and is being handled.
func (r *record) taken(msg any) {
	if _, ok := msg.(*tick); ok {
		r.ticking.Store(false) // Clear the flag before the tick is handled, so that any later change causes a new tick.
	}
	r.queued.Add(-1)
}

// handled records that the oldest message has been handled.
func (r *record) handled() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.waiting) > 0 {
		r.waiting = r.waiting[1:]
	}
}

// fromMailbox reports whether msg came through the actor's queue of user messages. The engine's lifecycle messages,
// such as Started, bypass that queue.
func fromMailbox(msg any) bool {
	switch msg.(type) {
	case *actor.Stopping, *actor.Stopped, *actor.Restarting, actor.SystemMessage:
		return false
	}
	return true
}
