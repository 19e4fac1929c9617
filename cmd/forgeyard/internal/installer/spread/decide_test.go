// This file tests which environments spread to new hosts.

package spread

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

var labels = []string{"env=production"}

type change func(*service.Environment)

func environment(name string, changes ...change) service.Environment {
	e := service.Environment{
		Name: name, Settings: service.Settings{Name: name, Hosts: labels}, Live: &service.Rollout{},
		Hosts: []service.HostStatus{{Name: "server"}}, Data: &service.Data{},
	}
	for _, c := range changes {
		c(&e)
	}
	return e
}

func uses(names ...string) change {
	return func(e *service.Environment) {
		e.Settings.Uses = map[string]string{}
		for _, name := range names {
			e.Settings.Uses[name] = name
		}
	}
}

func withVolume(e *service.Environment)  { e.Data.Volumes = []string{"data"} }
func withHome(e *service.Environment)    { e.Data.Home = "server" }
func withoutHome(e *service.Environment) { e.Settings.Home = new(false) }
func elsewhere(e *service.Environment)   { e.Settings.External = &service.External{} }
func copied(e *service.Environment)      { e.Settings.CopyOf = "other" }

func server(secret string) change {
	return func(e *service.Environment) {
		withVolume(e)
		withHome(e)
		e.Secrets, e.Settings.Listen = []string{secret}, "private:1"
	}
}

func hostsAt(address string, others ...[]string) []service.Host {
	hosts := []service.Host{{Name: "server", Labels: labels, Capabilities: []string{"private-address=" + address}}}
	for i, own := range others {
		hosts = append(hosts, service.Host{Name: []string{"second", "third"}[i], Labels: own})
	}
	return hosts
}

// summary leaves out the empty parts of a plan.
func summary(p plan) string {
	names := func(stays []Stay) (names []string) {
		for _, s := range stays {
			names = append(names, strings.TrimSuffix(s.Environment+":"+string(s.Cause)+":"+s.Needed, ":"))
		}
		return names
	}
	var parts []string
	lists := [][]string{p.Labelled, p.Everywhere, p.pins, names(p.Staying), names(p.Blocking), p.Replicate}
	for i, list := range lists {
		if len(list) > 0 {
			title := []string{"label", "all", "pin", "stay", "block", "replicate"}[i]
			parts = append(parts, title+" "+strings.Join(list, " "))
		}
	}
	return strings.Join(parts, "; ")
}

func TestNoEnvironmentSpreadsToAHostOnWhichItWouldBreak(t *testing.T) {
	type all = []service.Environment
	db, external := environment("db", server("POSTGRES_PASSWORD")), environment("db", elsewhere)
	redis, shop := environment("redis", server("REDISCLI_AUTH")), environment("shop", uses("db"))
	grown := hostsAt(service.LocalAddress, nil, nil)
	half, whole := hostsAt(service.LocalAddress, labels, nil), hostsAt(service.LocalAddress, labels, labels)
	mixed, private := hostsAt(service.LocalAddress, []string{"env=test"}, nil), hostsAt("10.0.0.1", nil)
	stagingDB := environment("db", server("POSTGRES_PASSWORD"), copied)
	for name, c := range map[string]struct {
		hosts        []service.Host
		environments all
		want         string
	}{
		"before env replicate": {grown, all{db, shop}, "block shop:needs:db; replicate db"},
		"after it":             {grown, all{external, shop}, "label second third; all db shop"},
		"one host":             {grown[:1], all{external, shop}, ""},
		"an interrupted run":   {half, all{external, shop}, "label third; all db shop"},
		"a repeated run":       {whole, all{external, shop}, "all db shop"},
		"other labels":         {mixed, all{shop}, "label third"},
		"through another application": {grown, all{db, shop, environment("front", uses("shop"))},
			"block front:needs:shop shop:needs:db; replicate db"},
		"a volume without a home": {grown, all{db, environment("shop", uses("db"), withVolume)},
			"label second third; pin shop; stay shop:volume; replicate db"},
		"a cache on each host": {grown, all{environment("shop", withVolume, withoutHome)},
			"label second third; all shop"},
		"Redis": {grown, all{db, redis, environment("shop", uses("db", "redis"))},
			"label second third; pin shop; stay redis:volume shop:needs:redis; replicate db"},
		"Redis and home false": {grown, all{redis, environment("shop", uses("redis"), withoutHome)},
			"stay redis:volume; block shop:needs:redis"},
		"Redis on a private network": {private, all{redis, environment("shop", uses("redis"))},
			"label second; all shop; stay redis:volume"},
		"a staging copy": {grown, all{stagingDB, environment("shop", uses("db"), copied)},
			"label second third; pin shop; stay db:volume shop:needs:db"},
		"a route": {grown, all{environment("api", withVolume, withHome),
			environment("shop", func(e *service.Environment) {
				e.Settings.Routes = map[string]string{"/api": "api"}
			})}, "label second third; pin shop; stay api:volume shop:needs:api"},
		"one machine's address": {grown, all{environment("shop", func(e *service.Environment) {
			e.Settings.Listen = "192.0.2.1:80"
		})}, "label second third; pin shop; stay shop:address"},
		"a circle": {grown, all{environment("a", uses("b")), environment("b", uses("a", "gone"))},
			"label second third; all a b"},
		"a home": {grown, all{environment("shop", withHome)}, "label second third; stay shop:home"},
	} {
		p := decide("server", c.hosts, c.environments)
		assert.Equal(t, c.want, summary(p), name)
		assert.Equal(t, p.Everywhere, p.Changed, name)
		assert.Equal(t, len(p.Blocking) > 0, len(p.Unlabelled) > 0, name)
	}
}

func TestTheResultEndsWithTheNextCommand(t *testing.T) {
	environments := []service.Environment{
		environment("db/production", server("POSTGRES_PASSWORD")),
		environment("shop/production", uses("db/production")),
	}
	lines := decide("server", hostsAt(service.LocalAddress, nil), environments).Lines()
	assert.Contains(t, lines[len(lines)-1], "forgeyard env replicate db/production")
}
