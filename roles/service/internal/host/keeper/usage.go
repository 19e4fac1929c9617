// This file reports the CPU and memory of the host's processes.

package keeper

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/usage"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Meter is a Machine that can measure its processes. A simulated machine does not implement it.
type Meter interface {
	Usage() (model.Usage, error)
}

// sendUsage periodically measures CPU and memory, and reports them to the daemon until the session ends.
func (s server) sendUsage(ctx context.Context, session *uplink.Session) {
	meter, measures := s.Machine.(Meter)
	if !measures {
		return
	}
	for err := ctx.Err(); err == nil; err = backoff.Sleep(ctx, usage.Interval) {
		if now, failed := meter.Usage(); failed == nil {
			s.link.Send(session, wire.FromHost{Usage: &now})
		} else {
			s.Logger.Debug("cannot measure the processes", "err", failed)
		}
	}
}
