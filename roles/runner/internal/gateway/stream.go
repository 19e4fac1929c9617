// This file routes each stream from an agent to its handler.

package gateway

import (
	"cmp"
	"context"
	"fmt"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport"
)

// Attach serves the agents that connect to the endpoint, each under the ID in its certificate. Closing the endpoint
// disconnects them.
func Attach(e *transport.Endpoint, s *Sessions) {
	e.HandleStream(transport.FamilyAgent, func(ctx context.Context, from transport.Peer, stream *transport.Stream) {
		if err := s.ServeStream(ctx, from.Subject.ID, stream); err != nil {
			s.log.Debug("agent stream", "agent", from.Subject.ID, "remote", from.Remote, "err", err)
		}
	})
}

// ServeStream handles one stream of an agent, and then closes it. The first message determines whether it is a link, a
// transfer or a wire.Doubt.
func (s *Sessions) ServeStream(ctx context.Context, agent string, f wire.Frames) error {
	defer f.Close()
	return cmp.Or(s.entry.Load(), &actors.Entry{}).Handle(ctx, func(ctx context.Context) error { return s.dispatchStream(ctx, agent, f) })
}

func (s *Sessions) dispatchStream(ctx context.Context, agent string, f wire.Frames) error {
	link := wire.NewLink(f)
	first, done := context.WithTimeout(ctx, s.cfg.Timing.Request)
	m, err := link.Receive(first)
	done()
	switch {
	case err != nil:
		return fmt.Errorf("agent %s: first message: %w", agent, err)
	case m.Doubt != nil:
		return s.serveDoubt(ctx, *m.Doubt, link)
	case m.Transfer != nil:
		if stream, ok := f.(*transport.Stream); ok {
			stream.SetPriority(wire.TransferPriority)
		}
		return serveTransfer(ctx, agent, *m.Transfer, f, s.cfg.Transfers)
	}
	return s.Serve(ctx, agent, wire.Peeked(link, m))
}

func serveTransfer(ctx context.Context, agent string, open wire.Transfer, f wire.Frames, by wire.TransferServer) error {
	s := wire.NewTransferStream(f)
	if by == nil {
		return s.Send(ctx, wire.Frame{Refused: &wire.Refused{Reason: "this daemon has no artifact store"}})
	}
	if err := by.ServeTransfer(ctx, agent, open, s); err != nil {
		return fmt.Errorf("agent %s: transfer: %w", agent, err)
	}
	return nil
}
