// This file defines what it means that an environment is served, has stopped, or shows the maintenance page.
// Commands use these predicates instead of the fields of a host's report, so that they all agree.

package envops

import (
	"fmt"
	"slices"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// IsAvailable reports whether a host's report can be relied on. The last report of an absent host confirms nothing,
// and neither does that of a host that is shutting down.
func IsAvailable(h service.HostStatus) bool { return h.Present && !h.Stopping }

// HasSwitched reports whether a host has confirmed the live rollout. After a stop, its processes have then exited.
func HasSwitched(h service.HostStatus) bool { return IsAvailable(h) && h.Current }

// IsHealthyOn reports whether a host runs any revision of an environment in good health, even an outdated one.
func IsHealthyOn(h service.HostStatus) bool { return IsAvailable(h) && h.Healthy }

// Serves reports whether a host is healthy, and runs the newest revision. That is the live revision, unless the fleet's
// database has been restored and the host holds a later one.
func Serves(h service.HostStatus) bool { return IsHealthyOn(h) && (h.Current || h.Holds) }

// IsStarted reports whether an environment is meant to run. It says nothing about its hosts.
func IsStarted(e service.Environment) bool { return e.Live != nil && !IsStopped(e) }

// IsStopped reports whether an environment's last rollout was a stop. Its processes may still run; see HasStopped.
func IsStopped(e service.Environment) bool { return e.Live != nil && e.Live.Action == service.Stop }

// HasStopped reports whether every host has confirmed that the processes of a stopped environment have exited.
func HasStopped(e service.Environment) bool { return IsStopped(e) && all(e.Hosts, HasSwitched) }

// IsServed reports whether at least one host serves an environment, and most of its requests succeed.
func IsServed(e service.Environment) bool {
	state := e.HealthState()
	works := state == service.Healthy || state == service.Degraded
	return works && slices.ContainsFunc(e.Hosts, Serves)
}

// IsServedByAll reports whether every host of an environment serves its live rollout. Unlike IsHealthy it ignores the
// visitors' errors, which may stem from the time before that rollout.
func IsServedByAll(e service.Environment) bool {
	return IsStarted(e) && len(e.Hosts) > 0 && all(e.Hosts, Serves) && all(e.Hosts, HasSwitched)
}

// IsHealthy reports whether an environment is served, and the daemon finds nothing wrong with its hosts or requests.
func IsHealthy(e service.Environment) bool {
	isStopping := func(h service.HostStatus) bool { return h.Stopping }
	return e.HealthState() == service.Healthy && IsServed(e) && !slices.ContainsFunc(e.Hosts, isStopping)
}

// EnforcesRules reports whether every host has confirmed the environment's access rule and its state of maintenance.
// A host keeps these rules across a restart, so its confirmation stays valid while it is away.
func EnforcesRules(e service.Environment) bool { return len(e.AwaitingRules) == 0 }

// ShowsMaintenancePage reports whether an environment is in maintenance, and no host still lets visitors through.
func ShowsMaintenancePage(e service.Environment) bool {
	return e.Maintenance != nil && EnforcesRules(e)
}

// ReplacesContainers reports whether deploying a version starts new containers. The empty version is the live one.
func ReplacesContainers(e service.Environment, version string) bool {
	if e.Live == nil {
		return false
	}
	isAnother := version != "" && version != e.Live.Version
	return isAnother || e.Changed
}

// UnkeptLoss describes the files outside volumes that new containers would lack. It returns "" if there are none.
func UnkeptLoss(e service.Environment) string {
	for _, h := range e.Hosts {
		if h.Unkept != "" {
			return service.UnkeptLoss(e.Name, h.Unkept)
		}
	}
	return ""
}

// DescribeUndone says why an environment with RunsUndone must not be stopped by a command that has to start it again,
// and what the user can do.
func DescribeUndone(e service.Environment) (reason, hint string) {
	hint = "stop it, or take it back too; see: forgeyard env history " + e.Name
	if e.Mismatch != nil && e.Mismatch.Fits != "" {
		hint = fmt.Sprintf("first take it back too: forgeyard env rollback %s --to %s --wait", e.Name, e.Mismatch.Fits)
	}
	return fmt.Sprintf("%s still runs %s, which an undo has taken back, so it would not start again",
		e.Name, e.Live.Version), hint
}

// SplitByAvailability splits the named hosts of an environment into the available ones and the others.
func SplitByAvailability(e service.Environment, hosts []string) (available, away []string) {
	for _, name := range hosts {
		if IsAvailable(Host(e, name)) {
			available = append(available, name)
		} else {
			away = append(away, name)
		}
	}
	return available, away
}

// Host returns the status of an environment on the named host. A host that is not listed counts as absent.
func Host(e service.Environment, name string) service.HostStatus {
	for _, h := range e.Hosts {
		if h.Name == name {
			return h
		}
	}
	return service.HostStatus{Name: name}
}

func all(hosts []service.HostStatus, test func(service.HostStatus) bool) bool {
	return !slices.ContainsFunc(hosts, func(h service.HostStatus) bool { return !test(h) })
}

// HasUnknownHost reports whether an outage of PostgreSQL hides the state of one of the environment's hosts.
func HasUnknownHost(e service.Environment) bool {
	return slices.ContainsFunc(e.Hosts, func(h service.HostStatus) bool { return h.Unknown })
}
