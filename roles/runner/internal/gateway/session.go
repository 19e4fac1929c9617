// This file runs the daemon's session with one agent. A reader goroutine queues the agent's messages
// for batched database writes, and a writer goroutine sends the queued outgoing messages.

package gateway

import (
	"context"
	"errors"
	"fmt"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

type session struct {
	of    *Sessions
	agent string
	id    string // the ID of this connection, which changes at each reconnect
	link  wire.Link

	outbox *wire.Outbox
	ctx    context.Context
	cancel context.CancelCauseFunc

	// The field "asked" is set once the statement that registers this connection has been sent to the database, whether or not it was committed.
	asked    bool
	sent     sentDispatches
	progress progressCounters // used only by the agent's batch worker
	drained  bool             // the drain state last sent to the agent; owned by Sessions.Run once the session is live
}

func newSession(of *Sessions, agent, id string, link wire.Link) *session {
	ctx, cancel := context.WithCancelCause(context.Background())
	return &session{of: of, agent: agent, id: id, link: link, ctx: ctx, cancel: cancel, outbox: wire.NewOutbox()}
}

// disconnect closes the agent's session, with the given error as the cause.
func (l *session) disconnect(why error) { l.cancel(why) }

// post queues a message for the agent. It never blocks: an agent that does not read is disconnected.
func (l *session) post(m wire.Message) {
	if !l.outbox.Post(m) {
		l.disconnect(errors.New("the agent is not reading its messages"))
	}
}

// serve runs the session, waits for its goroutines, and returns the reason why the link closed. A panic closes only
// this link, and the agent reconnects.
func (l *session) serve(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { l.disconnect(fmt.Errorf("connection closed or daemon stopping: %w", context.Cause(ctx))) })
	defer stop()
	var parts tasks.Children
	parts.Go(func() { l.disconnect(actors.EntryOf(ctx).Protect(l.read)) })
	parts.Go(func() { l.disconnect(actors.EntryOf(ctx).Protect(l.write)) })
	<-l.ctx.Done()
	_ = l.link.Close() // This unblocks the reader and the writer.
	parts.Wait()
	return context.Cause(l.ctx)
}

func (l *session) read() error {
	for {
		m, err := l.link.Receive(l.ctx)
		if err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		if m.Probe {
			continue
		}
		if err := l.of.batcher.put(l.ctx, inbound{from: l, message: m}); err != nil {
			return err
		}
	}
}

func (l *session) write() error {
	for {
		select {
		case <-l.ctx.Done():
			return l.ctx.Err()
		case <-l.outbox.Ready():
			if err := wire.SendAll(l.ctx, l.link, l.outbox.Take(), l.of.cfg.Timing.Request); err != nil {
				return fmt.Errorf("send: %w", err)
			}
		}
	}
}
