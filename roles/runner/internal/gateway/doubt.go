// This file answers an agent that asks this daemon whether the daemon to which the agent is connected has failed.

package gateway

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// doubtPoll is how often serveDoubt checks whether the suspected daemon is lost.
const doubtPoll = 10 * time.Millisecond

// serveDoubt notifies the agent once this daemon has also lost contact with the suspected one. It gives up when the
// agent disconnects, or after Timing.Request, by which time the agent's connection has timed out.
func (s *Sessions) serveDoubt(ctx context.Context, d wire.Doubt, link wire.Link) error {
	if s.cfg.Lost == nil {
		return nil
	}
	ctx, done := context.WithTimeout(ctx, s.cfg.Timing.Request)
	defer done()
	for !s.cfg.Lost(d.Node) {
		if backoff.Sleep(ctx, doubtPoll) != nil {
			return nil
		}
	}
	return link.Send(ctx, wire.Message{Gone: true})
}
