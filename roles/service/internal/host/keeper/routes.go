// This file lets an environment learn how the routes of the host's other environments concern it.

package keeper

import (
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// routeState is what the other environments must know about one environment's part in routes.
type routeState struct {
	assigned      bool     // the host has been given the environment, and is not leaving it
	targets       []string // the environments to which its routes lead, sorted
	inMaintenance bool
}

func (e *environment) routeState() routeState {
	assigned := e.Stamp != (wire.Stamp{}) && !e.Leaving
	return routeState{assigned: assigned, targets: e.domains.Targets(), inMaintenance: e.rules.InMaintenance()}
}

// wakeRouteEnds wakes the environments that a change of one environment's routeState concerns. The caller holds the
// mutex.
func (d *dependencies) wakeRouteEnds(name string, old, now routeState) {
	targetsChanged := !slices.Equal(old.targets, now.targets) || old.inMaintenance != now.inMaintenance
	if !targetsChanged && old.assigned == now.assigned {
		return
	}
	for other, state := range d.byName {
		isTarget := slices.Contains(old.targets, other) || slices.Contains(now.targets, other)
		isOwner := slices.Contains(state.routes.targets, name)
		if isTarget && targetsChanged || isOwner && old.assigned != now.assigned {
			state.wake()
		}
	}
}

// routesTo reports whether a route leads to an environment, and whether the owner of such a route is in maintenance.
func (d *dependencies) routesTo(name string) (routed, ownerInMaintenance bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, owner := range d.byName {
		if slices.Contains(owner.routes.targets, name) {
			routed = true
			ownerInMaintenance = ownerInMaintenance || owner.routes.inMaintenance
		}
	}
	return routed, ownerInMaintenance
}

// missingTargets returns the targets of an environment's routes that this host does not have.
func (d *dependencies) missingTargets(owner string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	isHere := func(target string) bool { return d.byName[target].routes.assigned }
	return slices.DeleteFunc(slices.Clone(d.byName[owner].routes.targets), isHere)
}

// isClosedToVisitors reports whether visitors get the maintenance page of this environment, or of a route's owner.
func (e *environment) isClosedToVisitors() bool {
	_, ownerInMaintenance := e.dependencies.routesTo(e.name)
	return e.rules.InMaintenance() || ownerInMaintenance
}
