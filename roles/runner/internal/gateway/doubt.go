// This file lets an agent get a second opinion. If the agent suspects that its own daemon has failed, it asks this one.

package gateway

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// doubtPoll is the polling interval of serveDoubt. It polls whether this daemon has lost contact with
// the daemon that an agent reported as unresponsive.
const doubtPoll = 10 * time.Millisecond

// serveDoubt handles an agent's request to confirm that another daemon has died. It confirms as soon as the
// suspected daemon is unreachable from here too. It gives up if the agent disconnects or Timing.Request
// passes. By that time, the agent's connection to the suspected daemon has timed out anyway.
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
