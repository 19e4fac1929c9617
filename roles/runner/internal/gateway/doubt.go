// This file answers an agent that asks this daemon whether the daemon to which the agent is connected has failed.

package gateway

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// doubtPoll is how often serveDoubt checks whether it has lost contact with the daemon that an agent suspects is down.
const doubtPoll = 10 * time.Millisecond

// serveDoubt handles an agent's suspicion that another daemon has died. It confirms the suspicion once this daemon has lost contact with that
// daemon too. It gives up if the agent disconnects, or after Timing.Request, when the agent's own connection will have timed out anyway.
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
