// Forgetting an environment: one that the host has left, or one that another fleet has ordered.

package keeper

import (
	"context"
	"errors"
	"os"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// join returns once no report speaks of another cluster than this one.
func (k *keeper) join(cluster string) {
	for _, e := range k.all() {
		done := make(chan struct{})
		if e.post(func() { defer close(done); e.join(cluster) }) {
			<-done
		}
	}
}

// join gives up what an earlier fleet has ordered. That fleet's stamps would refuse the new one's orders, and nobody
// could stop its service. A state from before stamps named their cluster belongs to the first one that the host meets.
func (e *environment) join(cluster string) {
	if cluster == "" || e.Cluster == cluster || e.Stamp == (wire.Stamp{}) {
		return
	}
	if e.Cluster != "" {
		e.log.Warn("the host belongs to another fleet now, and stops this service; its data stays", "was", e.Cluster, "is", cluster)
		e.dropAttempt()
		e.noteDecision(wire.Decision{})
		e.state, e.watch = state{Leaving: true, Activated: e.Activated}, nil
		e.order, e.heard = &wire.Order{Environment: e.name, Leave: true}, true
	}
	e.Cluster = cluster
	e.reconcile()
}

// give hands an order to its environment's loop.
func (k *keeper) give(life context.Context, o wire.Order, cluster string) {
	for life.Err() == nil {
		e := k.environment(life, o.Environment)
		if e.post(func() { e.accept(o, cluster) }) {
			return
		}
	}
}

// forget ends the loop of an environment that the host has left, and deletes all but its data.
func (k *keeper) forget(name string) {
	k.mu.Lock()
	e := k.environments[name]
	k.mu.Unlock()
	if e != nil {
		e.post(e.forget)
	}
}

func (e *environment) forget() {
	if !e.Leaving || e.Activated != nil || len(e.units)+len(e.commands)+e.jobs+e.retiring > 0 {
		return
	}
	e.output.Remove()
	if err := errors.Join(os.RemoveAll(e.folder.revisions()), os.RemoveAll(e.folder.staging()), os.RemoveAll(e.folder.secrets()), os.RemoveAll(e.folder.path(domainsFile)), os.RemoveAll(e.folder.path(stateFile))); err != nil {
		e.log.Warn("cannot delete the environment's state", "err", err)
		return
	}
	_ = os.Remove(e.folder.images()) // pruning has emptied it
	if _, err := os.Stat(e.folder.data()); err != nil {
		_ = os.Remove(string(e.folder)) // it stays if an operator has put something there
	}
	e.link.Forget(e.name)
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.environments, e.name)
	e.end()
}
