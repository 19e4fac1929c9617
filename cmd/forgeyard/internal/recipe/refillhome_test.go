// This file tests on which host a staging copy runs.

package recipe

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestCopyRunsBesideTheCopyOfItsDatabaseElsewhere(t *testing.T) {
	var database, shop copyPlan
	database.Name, shop.Name = "db/staging", "shop/staging"
	hosts := []model.HostStatus{{Name: "a", Present: true}, {Name: "b", Present: true}}
	copies := map[string]model.Environment{
		database.Name: {Data: &model.Data{Home: "b"}, Hosts: hosts[1:]},
		shop.Name:     {Hosts: hosts},
	}
	require.Empty(t, refillPlan{copies: []copyPlan{database, shop}}.sharedHome(copies, shop.Name))

	database.original.Settings.External = &model.External{}
	p := refillPlan{copies: []copyPlan{database, shop}}
	require.Equal(t, "b", p.sharedHome(copies, shop.Name))
	copies[shop.Name] = model.Environment{Data: &model.Data{Home: "a"}, Hosts: hosts[:1]}
	require.Equal(t, "b", p.sharedHome(copies, shop.Name), "it follows a database that has moved")
	copies[shop.Name].Data.Volumes = []string{"uploads"}
	require.Empty(t, p.sharedHome(copies, shop.Name), "its own files stay where they are")
	copies[shop.Name] = model.Environment{Hosts: hosts, Settings: model.Settings{Home: new(false)}}
	require.Empty(t, p.sharedHome(copies, shop.Name))
}

func TestFirstCopyTakesTheHostToWhichItsDomainLeads(t *testing.T) {
	hosts := []model.HostStatus{{Name: "a", Present: true}, {Name: "b", Present: true}}
	records := map[string][]string{
		"a": {"192.0.2.1"}, "b": {"2001:db8::2", "192.0.2.2"},
		"one": {"192.0.2.2"}, "both": {"192.0.2.1", "192.0.2.2"}, "balancer": {"192.0.2.9"},
	}
	var database copyPlan
	database.Name, database.original.Settings.External = "db/staging", &model.External{}
	for domain, want := range map[string]string{"one": "b", "both": "", "balancer": "", "unknown": ""} {
		p := refillPlan{copies: []copyPlan{database}}
		p.pointedAt = hostOfDomain([]string{domain}, hosts, func(name string) []string { return records[name] })
		copies := map[string]model.Environment{database.Name: {Hosts: hosts}}
		require.Equal(t, want, p.sharedHome(copies, database.Name), domain)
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
