// This file tests the order in which environments stop, and when they count as served.

package envops

import (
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

func TestAbsentHostLeavesAnEnvironmentServingButUnhealthy(t *testing.T) {
	serving, absent := service.HostStatus{Present: true, Current: true, Healthy: true}, service.HostStatus{Current: true, Healthy: true}
	e := service.Environment{Live: &service.Rollout{}, Hosts: []service.HostStatus{serving, absent}}
	require.True(t, IsServed(e))
	require.False(t, IsHealthy(e))
	e.Hosts = []service.HostStatus{absent}
	require.False(t, IsServed(e), "the last report of an absent host proves nothing")
}
