// This file tests on which host a staging copy runs.

package recipe

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestDomainOfACopyLeadsToOneHost(t *testing.T) {
	hosts := []model.HostStatus{{Name: "a", Present: true}, {Name: "b", Present: true}}
	records := map[string][]string{
		"a": {"192.0.2.1"}, "b": {"2001:db8::2", "192.0.2.2"},
		"one": {"192.0.2.2"}, "both": {"192.0.2.1", "192.0.2.2"}, "balancer": {"192.0.2.9"},
	}
	for domain, want := range map[string]string{"one": "b", "both": "", "balancer": "", "unknown": ""} {
		resolve := func(name string) []string { return records[name] }
		require.Equal(t, want, hostOfDomain([]string{domain}, hosts, resolve), domain)
	}
}

func TestNewServerRunsOnOneHostBesideItsApplication(t *testing.T) {
	on := func(hosts ...string) (e model.Environment) {
		for _, name := range hosts {
			e.Hosts = append(e.Hosts, model.HostStatus{Name: name, Present: true})
		}
		return e
	}
	server := on("a", "b", "c")
	require.Equal(t, "c", homeOfNewServer(server, on("c")))
	require.Equal(t, "a", homeOfNewServer(server, on("elsewhere")))
	require.Empty(t, homeOfNewServer(on("a"), on("a")))
	server.Hosts[0].Present = false
	require.Equal(t, "b", homeOfNewServer(server, on("a", "b", "c")))
	server.Hosts[2].Version = "v1"
	require.Empty(t, homeOfNewServer(server, on("b")), "a running server is never stopped")
	server = on("a", "b")
	server.Settings.Home = new(false)
	require.Empty(t, homeOfNewServer(server, on("a")))
}
