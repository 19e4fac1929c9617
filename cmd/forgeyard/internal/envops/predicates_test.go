// This file tests the order in which environments stop, and the predicates of their state.

package envops

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func using(name string, used ...string) service.Environment {
	e := service.Environment{Name: name, Settings: service.Settings{Uses: map[string]string{}}}
	for _, name := range used {
		e.Settings.Uses[name] = name
	}
	return e
}

func TestApplicationsStopBeforeTheirDatabase(t *testing.T) {
	db, cache := using("db"), using("cache", "db")
	db.Settings.Listen, cache.Settings.Listen = "private:5432", "private:6379"
	require.Equal(t, []Turn{
		{Environment: "shop"}, {Environment: "by-address"},
		{Environment: "cache", After: []string{"shop", "by-address"}}, {Environment: "db", After: []string{"shop", "by-address", "cache"}},
	}, StopOrder([]service.Environment{db, cache, using("shop", "cache"), using("by-address")}))
	require.Equal(t, []Turn{{Environment: "a"}, {Environment: "b", After: []string{"a"}}}, StopOrder([]service.Environment{using("a", "b"), using("b", "a")}))
}

func TestPredicatesTrustOnlyAvailableHostsWithTheNewestRevision(t *testing.T) {
	type hosts = []service.HostStatus
	var (
		serving   = service.HostStatus{Present: true, Current: true, Healthy: true}
		absent    = service.HostStatus{Current: true, Healthy: true}
		stopping  = service.HostStatus{Present: true, Stopping: true, Current: true, Healthy: true}
		outdated  = service.HostStatus{Present: true, Healthy: true}
		holding   = service.HostStatus{Present: true, Healthy: true, Holds: true}
		unhealthy = service.HostStatus{Present: true, Current: true}
		exited    = service.HostStatus{Present: true, Current: true, Exited: true}
		draining  = service.HostStatus{Present: true, Remains: "worker"}
	)
	// The daemon's verdict is given apart from the hosts, because it tolerates an absence for a while.
	running := func(verdict service.HealthState, h ...service.HostStatus) service.Environment {
		live := &service.Rollout{Action: service.Deploy}
		return service.Environment{Live: live, Hosts: h, Health: &service.EnvironmentHealth{State: verdict}}
	}
	stopped := func(h ...service.HostStatus) service.Environment {
		return service.Environment{Live: &service.Rollout{Action: service.Stop}, Hosts: h}
	}
	closed := func(h hosts, unconfirmed ...string) service.Environment {
		return service.Environment{Maintenance: &service.Maintenance{}, Hosts: h, AwaitingRules: unconfirmed}
	}
	predicates := map[string]Condition{
		"served": IsServed, "by-all": IsServedByAll, "healthy": IsHealthy,
		"stopped": HasStopped, "page": ShowsMaintenancePage,
	}
	for name, c := range map[string]struct {
		environment service.Environment
		holds       string
	}{
		"all serve":              {running(service.Healthy, serving, serving), "served by-all healthy"},
		"one is absent":          {running(service.Degraded, serving, absent), "served"},
		"one is stopping":        {running(service.Healthy, serving, stopping), "served"},
		"one is outdated":        {running(service.Degraded, serving, outdated), "served"},
		"the only one is absent": {running(service.Healthy, absent), ""},
		"the only one stops":     {running(service.Healthy, stopping), ""},
		"the only one is old":    {running(service.Degraded, outdated), ""},
		"the only one is ill":    {running(service.Degraded, unhealthy), ""},
		"after a restore":        {running(service.Degraded, holding), "served"},
		"requests fail":          {running(service.Failing, serving), "by-all"},
		"no host":                {running(service.Down), ""},
		"never deployed":         {service.Environment{Hosts: hosts{serving}}, ""},

		"all have exited":      {stopped(exited, exited), "stopped"},
		"a stop, one drains":   {stopped(exited, draining), ""},
		"a stop, one absent":   {stopped(exited, absent), ""},
		"a stop, one stopping": {stopped(exited, stopping), ""},
		"a stop, one outdated": {stopped(exited, outdated), ""},

		"closed":                      {closed(hosts{serving}), "page"},
		"closed before a host left":   {closed(hosts{absent, stopping}), "page"},
		"a host has not confirmed it": {closed(hosts{serving, absent}, "web2"), ""},
	} {
		var holds []string
		for predicate, test := range predicates {
			if test(c.environment) {
				holds = append(holds, predicate)
			}
		}
		require.ElementsMatch(t, strings.Fields(c.holds), holds, name)
	}
}

func TestStoppingAndUnlistedHostsCountAsAway(t *testing.T) {
	e := service.Environment{Hosts: []service.HostStatus{
		{Name: "a", Present: true}, {Name: "b", Present: true, Stopping: true}, {Name: "c"},
	}}
	available, away := SplitByAvailability(e, []string{"a", "b", "c", "d"})
	require.Equal(t, []string{"a"}, available)
	require.Equal(t, []string{"b", "c", "d"}, away)
}
