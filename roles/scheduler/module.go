// This file packages the SchedulerLeader and its routes as a daemon module.

package scheduler

import (
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/module"
)

// ModuleConfig holds the module's settings, and the dependencies that module.Host does not provide.
type ModuleConfig struct {
	// Tuning sets the scheduler's durations and limits. Its fields Store, Logger, Dispatched and Hold are ignored,
	// because the function Module sets them.
	Tuning    Config
	Retention config.Retention
	Authority Authority
}

// Module returns the scheduler's module, and subscribes the scheduler to the events that wake it.
func Module(host module.Host, cfg ModuleConfig) module.Module {
	c := cfg.Tuning
	c.Store, c.Logger = host.Store, host.Logger
	c.Retention.Runs, c.Retention.Outbox = cfg.Retention.Runs, cfg.Retention.Events
	c.Dispatched = func() { host.Bus.Notify(events.Orders) }
	c.Hold = func() string {
		switch m := host.Coordination.View().Maintenance; m {
		case fsm.ReadOnly, fsm.NoScheduling, fsm.FullMaintenance:
			return "the cluster is in maintenance: " + m.String()
		}
		return ""
	}
	s := New(c)
	host.Bus.Subscribe(events.Work, s.Wake)
	host.Bus.Subscribe(events.Cancels, s.Wake)
	role := s.Spec()
	return module.Module{Name: "scheduler", Role: &role, Routes: Routes(host.Store, cfg.Authority), Collectors: s.Collectors()}
}
