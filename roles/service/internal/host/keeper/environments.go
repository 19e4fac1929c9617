// This file tracks all environments of a host, and starts and stops their loops.

package keeper

import (
	"context"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"sync"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// environments holds the host's environments. It is safe for concurrent use.
type environments struct {
	life  context.Context // cancelled when the keeper stops
	host  *host
	loops sync.WaitGroup

	mu     sync.Mutex
	byName map[string]*environment
}

func (es *environments) dir() string { return filepath.Join(es.host.Dir, "environments") }

// startStored starts the loops of the environments that have a stored state.
func (es *environments) startStored() error {
	states, err := fs.Glob(os.DirFS(es.dir()), "*/*/"+folder.StateFile)
	var names []string
	for _, file := range states {
		if name := path.Dir(file); wire.ValidSite(name) {
			names = append(names, name)
		}
	}
	es.host.expect(names)
	for _, name := range names {
		es.start(name)
	}
	return err
}

// start returns the environment with the given name, which must be valid. It starts the environment's loop if the environment is new.
func (es *environments) start(name string) *environment {
	es.mu.Lock()
	defer es.mu.Unlock()
	e := es.byName[name]
	if e == nil {
		e = newEnvironment(es.life, es.host, name, folder.Folder(filepath.Join(es.dir(), name)))
		es.byName[name] = e
		es.loops.Go(func() { e.run(es.host.inherited != nil, es.awaitClients) })
	}
	return e
}

// find returns the environment with the given name, or nil if it is not on this host.
func (es *environments) find(name string) *environment {
	es.mu.Lock()
	defer es.mu.Unlock()
	return es.byName[name]
}

func (es *environments) all() []*environment {
	es.mu.Lock()
	defer es.mu.Unlock()
	return slices.Collect(maps.Values(es.byName))
}

// give passes a desired state from the coordinator to its environment's loop, and starts that loop if necessary.
func (es *environments) give(o wire.Order, cluster string) {
	for es.life.Err() == nil { // An event loop that is shutting down rejects the order, so retry until a new loop accepts it.
		e := es.start(o.Environment)
		if e.loop.Post(func() { e.accept(o, cluster) }) {
			return
		}
	}
}

// join makes all environments on this host belong to the given cluster. When it returns, none of their reports refers to the previous cluster.
func (es *environments) join(cluster string) {
	for _, e := range es.all() {
		e.loop.Ask(func() bool { e.join(cluster); return true })
	}
}

// ordersComplete tells each environment that the daemon has finished sending the desired state of all environments.
func (es *environments) ordersComplete() {
	for _, e := range es.all() {
		e.loop.Post(e.boot.ordersArrived)
	}
}

// forget ends the loop of an environment that the host has left, and deletes everything except its data.
func (es *environments) forget(name string) {
	e := es.find(name)
	if e == nil {
		return
	}
	e.loop.Post(func() {
		if e.erase() {
			es.mu.Lock()
			defer es.mu.Unlock()
			delete(es.byName, name)
			e.dependencies.remove(name)
			e.loop.End()
		}
	})
}

// whileOnly calls f only if every environment on the host is in the given list, and returns ErrBusy
// otherwise. No environment can be added while f runs.
func (es *environments) whileOnly(known []*environment, f func() error) error {
	es.mu.Lock()
	defer es.mu.Unlock()
	for _, e := range es.byName {
		if !slices.Contains(known, e) {
			return ErrBusy
		}
	}
	return f()
}
