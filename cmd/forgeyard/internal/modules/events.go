// Package modules provides the daemon modules of roles/events and roles/artifact. Those packages are below roles/module
// in the import order, so they cannot define the modules themselves.
package modules

import (
	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/module"
)

// EventHub serves the event stream.
func EventHub(host module.Host) module.Module {
	hub := events.NewHub(host.Store, host.Bus, host.Logger)
	return module.Module{Name: "event-hub", Routes: events.Routes(hub), Services: []actors.Service{{Name: "event-hub", Run: hub.Run}}}
}

// Projector returns the module that turns changes of the Raft state into events.
func Projector(host module.Host) module.Module {
	p := events.NewProjector(host.Coordination, host.Store, host.Bus, host.Logger)
	return module.Module{Name: "event-projector", Services: []actors.Service{{Name: "event-projector", Run: p.Run}}}
}

// Notifier returns the module that sends wake-up notifications between daemons. Without it they only poll.
func Notifier(host module.Host) module.Module {
	n := events.NewNotifier(host.Bus, host.Store, host.Self.Incarnation.String(), host.Logger)
	return module.Module{Name: "event-notifier", Services: []actors.Service{{Name: "event-notifier", Run: n.Run}}}
}
