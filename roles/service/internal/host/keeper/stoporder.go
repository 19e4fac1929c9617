// This file orders the stops of a host's environments. Each stops after those that use it, and tcp services stop last,
// because any other service may be their client.

package keeper

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// awaitClientsLimit is how long tcp services wait for the other services to end. It is twice the default of `drain`, and leaves
// a database half of the two minutes after which systemd kills the keeper.
const awaitClientsLimit = 2 * model.DefaultDrain

// servesTCP reports whether a tcp service is running in the environment.
func (e *environment) servesTCP() bool {
	for u := range e.processes.Units() {
		if u.Revision.Service.Protocol == model.ProtocolTCP {
			return true
		}
	}
	return false
}

// awaitClients returns once no other environment of this host needs server any more, or after a limit. The limit of a
// service that is not tcp is shorter, because it still has to drain, and tcp services wait for that.
func (es *environments) awaitClients(server *environment) {
	clients, patience := es.all(), awaitClientsLimit
	if !server.servesTCP() {
		users := server.dependencies.clients(server.name)
		clients = slices.DeleteFunc(clients, func(e *environment) bool { return !slices.Contains(users, e.name) })
		patience = model.DefaultDrain
	}
	limit := time.NewTimer(patience)
	defer limit.Stop()
	for _, e := range clients {
		select {
		case <-e.released:
		case <-limit.C:
			return
		}
	}
}
