// The scheduler module: the job plane.

package daemon

import (
	"context"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/scheduler"
)

// schedulerModule makes the two sides of the job plane, the scheduler and the agents' sessions, and connects their wake-ups.
func (d *Daemon) schedulerModule(context.Context) (Module, error) {
	d.hub = events.NewHub(d.store, d.bus, d.log)
	links := runner.SessionsConfig{Store: d.store.LeaseWork(), Node: d.self.Node.String(), Wake: func() { d.bus.Notify(events.Work) }, Logger: d.log}
	if d.content != nil {
		links.Transfers = d.content.transfers
	}
	schedule := d.out.Scheduler
	if schedule.LeaseTTL > 0 {
		links.Timing = runner.Timing{LeaseTTL: schedule.LeaseTTL, Heartbeat: schedule.LeaseTTL / beatsPerLease}
	}
	d.sessions = runner.NewSessions(links)
	d.runs = runner.NewAPI(d.runsAPI())
	schedule.Store, schedule.Logger = d.store, d.log
	schedule.Retention.Runs, schedule.Retention.Outbox = d.cfg.Retention.Runs, d.cfg.Retention.Events
	schedule.Dispatched = func() { d.bus.Notify(events.Orders) }
	schedule.Hold = d.holdsScheduling
	d.scheduler = scheduler.New(schedule)
	d.bus.Subscribe(events.Work, d.scheduler.Wake)
	d.bus.Subscribe(events.Cancels, d.scheduler.Wake)
	d.bus.Subscribe(events.Orders, d.sessions.Wake)
	d.bus.Subscribe(events.Cancels, d.sessions.Wake)
	d.background("events", d.hub.Run)
	d.background("projection", events.NewProjector(d.backend, d.store, d.bus, d.log).Run)
	if !d.out.Polling {
		d.background("wake-ups", events.NewNotifier(d.bus, d.store, d.self.Incarnation.String(), d.log).Run)
	}
	role := d.scheduler.Spec()
	return Module{
		Name: "scheduler", Role: &role, Routes: scheduler.Routes(d.store, d),
		Collectors: append(d.scheduler.Collectors(), d.sessions.Collectors()...),
	}, nil
}

// holdsScheduling names the maintenance state that forbids to lease; "" when none does.
func (d *Daemon) holdsScheduling() string {
	switch m := d.backend.View().Maintenance; m {
	case fsm.ReadOnly, fsm.NoScheduling, fsm.FullMaintenance:
		return "the cluster is in maintenance: " + m.String()
	}
	return ""
}
