// This file reports the capabilities of the keeper and its host to the daemon.

package keeper

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// lookForResticEvery is how often the keeper checks whether restic has been installed, so that it can report the new capability.
const lookForResticEvery = 5 * time.Second

func (h *host) capabilities() []wire.Capability {
	all := append(wire.Capabilities(), h.Ports.Capabilities()...)
	all = append(all, wire.Capability(model.PlatformPrefix+"linux/"+runtime.GOARCH))
	if private := h.ports.Private(); len(private) > 0 {
		all = append(all, wire.PrivateAddress(private[0]))
	}
	all = append(all, h.directory.Capabilities(h.addresses.current())...)
	if version, err := h.Machine.ResticVersion(); err == nil {
		all = append(all, wire.HasRestic)
	} else if version != (restic.Version{}) {
		all = append(all, wire.HasOldRestic)
	}
	return all
}

// sendNewCapabilities reports each change in the keeper's capabilities until ctx is cancelled. The
// "sent" argument holds the capabilities that were reported when the session began.
func (h *host) sendNewCapabilities(ctx context.Context, session *uplink.Session, sent []wire.Capability) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(lookForResticEvery):
		case <-h.addresses.changed:
		}
		if now := h.capabilities(); !slices.Equal(now, sent) {
			sent = now
			h.link.Send(session, wire.FromHost{Keeper: &wire.Keeper{Capabilities: now}})
		}
	}
}
