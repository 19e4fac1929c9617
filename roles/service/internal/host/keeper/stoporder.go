// The order in which a stopping keeper ends its environments: tcp services last, because the others may be their clients.

package keeper

import (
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

// awaitClients returns once no environment needs the tcp services of this host any more, or after awaitClientsLimit.
func (es *environments) awaitClients() {
	limit := time.NewTimer(awaitClientsLimit)
	defer limit.Stop()
	for _, e := range es.all() {
		select {
		case <-e.released:
		case <-limit.C:
			return
		}
	}
}
