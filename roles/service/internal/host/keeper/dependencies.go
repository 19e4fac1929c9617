// This file sequences the starts and stops of environments on one host that depend on each other through `uses`.

package keeper

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// awaitUsedLimit is the maximum time that an environment's first start waits for its dependencies
// under `uses`. It then starts anyway, because it may be partly usable without them.
const awaitUsedLimit = time.Minute

// dependencies records the dependencies between the host's environments, and which environments are
// still starting. It is safe for concurrent use, and its zero value is empty.
type dependencies struct {
	mu     sync.Mutex
	byName map[string]dependency
}

// dependency is the part of an environment's state that the host's other environments can see, so that they start and stop in dependency order.
type dependency struct {
	uses []string
	// starting is set while the environment has an instance to run that is not healthy yet.
	starting bool
	// stopTime is how long the environment may take to stop.
	stopTime time.Duration
	routes   routeState
	// wake makes the environment's loop run. It must not block.
	wake func()
}

// publish stores an environment's state, and wakes all environments if that may allow one of them to start.
func (d *dependencies) publish(name string, state dependency) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byName == nil {
		d.byName = map[string]dependency{}
	}
	old := d.byName[name]
	d.byName[name] = state
	d.wakeRouteEnds(name, old.routes, state.routes)
	if old.starting != state.starting || !slices.Equal(old.uses, state.uses) {
		for _, user := range d.users(name) {
			d.byName[user].wake()
		}
	}
}

// remove forgets an environment that has left the host.
func (d *dependencies) remove(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.wakeRouteEnds(name, d.byName[name].routes, routeState{})
	delete(d.byName, name)
}

// awaited returns the dependencies that the named environment must wait for before it starts. Environments that depend on each other start together.
func (d *dependencies) awaited(name string, uses []string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(uses), func(used string) bool { return !d.byName[used].starting || d.reaches(used, name) })
}

// clients returns the environments that depend on the named one, and so should stop before it.
// Environments in a dependency cycle with it are omitted, because they stop together.
func (d *dependencies) clients(name string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(d.users(name), func(user string) bool { return d.reaches(name, user) })
}

// stopTimeOfOthers returns the sum of the maximum stop times of all environments except the named one.
func (d *dependencies) stopTimeOfOthers(name string) (sum time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for other, state := range d.byName {
		if other != name {
			sum += state.stopTime
		}
	}
	return sum
}

// users returns the environments that use the named one directly. The caller holds d.mu.
func (d *dependencies) users(name string) (users []string) {
	for user, state := range d.byName {
		if slices.Contains(state.uses, name) {
			users = append(users, user)
		}
	}
	return users
}

// reaches reports whether the environment `from` depends on the environment `to`, directly or through other environments of this host. The caller holds d.mu.
func (d *dependencies) reaches(from, to string) bool {
	seen := map[string]bool{}
	var visit func(name string) bool
	visit = func(name string) bool {
		if seen[name] {
			return false
		}
		seen[name] = true
		return slices.ContainsFunc(d.byName[name].uses, func(used string) bool { return used == to || visit(used) })
	}
	return visit(from)
}

// usedBy returns the sorted names of the environments that the given instances depend on. An instance may be nil.
func usedBy(instances ...*wire.Instance) (names []string) {
	for _, i := range instances {
		if i != nil {
			names = slices.AppendSeq(names, maps.Values(i.Revision.Uses))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
