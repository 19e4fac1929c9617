// Answering an agent whose own daemon has fallen silent.

package gateway

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// doubtPoll is how often a doubt is compared with what this daemon knows.
const doubtPoll = 10 * time.Millisecond

// serveDoubt tells the agent when this daemon has lost the doubted one too. It gives up when the agent
// disconnects, or after Timing.Request, by when the agent's connection has timed out.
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
