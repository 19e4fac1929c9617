// This file decides the sequence in which a host's environments stop. Each stops after those that use it, and tcp services stop last,
// because any other service may be their client.

package keeper

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// stopTime returns how long the environment may take to stop. A process gets the `drain` time twice:
// once to finish its open requests, and once more after SIGTERM.
func (e *environment) stopTime() time.Duration {
	const cleanUp = 10 * time.Second // the time for killing what is left, and for removing containers
	drain := model.DefaultDrain      // Allow at least the default drain time, for any process that is already stopping.
	for u := range e.processes.Units() {
		drain = max(drain, time.Duration(u.Revision.Service.Drain))
	}
	return 2*drain + cleanUp
}

// servesTCP reports whether a tcp service is running in the environment.
func (e *environment) servesTCP() bool {
	for u := range e.processes.Units() {
		if u.Revision.Service.Protocol == model.ProtocolTCP {
			return true
		}
	}
	return false
}

// awaitClients delays the shutdown of an environment until the environments on this host that use it no longer need
// it. The timeout allows for all the others to stop one after another, so it expires only if one of them hangs.
func (es *environments) awaitClients(server *environment) {
	users, tcp := server.dependencies.clients(server.name), server.servesTCP()
	limit := time.NewTimer(server.dependencies.stopTimeOfOthers(server.name))
	defer limit.Stop()
	for _, e := range es.all() {
		// Wait for a client that is itself a TCP service only if it lists server under `uses`, and server is
		// also a TCP service. Otherwise two services could wait for each other.
		done := e.released
		switch uses := slices.Contains(users, e.name); {
		case uses && tcp:
			done = e.stopped
		case !uses && !tcp:
			continue
		}
		select {
		case <-done:
		case <-limit.C:
			return
		}
	}
}
