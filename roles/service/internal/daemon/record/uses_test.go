// This file tests the addresses of environments that run on several hosts.

package record

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var usesProxy = map[string]string{"db": "proxy/production"}

// proxyOnTwoOfThree returns a fleet in which the hosts a and b run proxy/production, and c does not.
func proxyOnTwoOfThree() Snapshot {
	host := func(name, label string) model.Host {
		capabilities := []string{string(wire.PrivateAddress(model.LocalAddress))}
		return model.Host{Name: name, Labels: []string{label}, Present: true, Capabilities: capabilities}
	}
	return Snapshot{
		Hosts: []model.Host{host("a", "proxy"), host("b", "proxy"), host("c", "other")},
		Used:  []UsedEnvironment{{Name: "proxy/production", Listen: "private:5432", Selector: []string{"proxy"}, TCP: true}},
	}
}

func TestMultiHostDependencyMustRunOnEveryHostThatUsesIt(t *testing.T) {
	for name, c := range map[string]struct {
		change           func(*Snapshot)
		hosts            []string
		address, problem string
	}{
		"each host has a copy": {hosts: []string{"a", "b"}, address: "private:5432"},
		"one user":             {hosts: []string{"b"}, address: "private:5432"},
		"on every address":     {change: func(s *Snapshot) { s.Used[0].Listen = ":5432" }, hosts: []string{"a"}, address: "private:5432"},
		"a fixed address":      {change: func(s *Snapshot) { s.Used[0].Listen = "10.0.0.9:5432" }, hosts: []string{"c"}, address: "10.0.0.9:5432"},
		"a home":               {change: func(s *Snapshot) { s.Used[0].Home = "a" }, hosts: []string{"a"}, address: model.LocalAddress + ":5432"},
		"an absent host": {
			change: func(s *Snapshot) { s.Hosts[1].Present, s.Hosts[1].Capabilities = false, nil }, hosts: []string{"a", "b"}, address: "private:5432",
		},
		"a host without a copy":         {hosts: []string{"a", "c"}, problem: "none on c; add one with: forgeyard host label c proxy"},
		"an absent host without a copy": {change: func(s *Snapshot) { s.Hosts[2].Present = false }, hosts: []string{"a", "c"}, problem: "none on c"},
		"no host":                       {change: func(s *Snapshot) { s.Hosts = s.Hosts[2:] }, hosts: []string{"c"}, problem: "no host has its labels: proxy"},
		"no private address": {
			change: func(s *Snapshot) { s.Hosts[1].Capabilities = nil }, hosts: []string{"a", "b"},
			problem: "b has no private address",
		},
	} {
		s := proxyOnTwoOfThree()
		if c.change != nil {
			c.change(&s)
		}
		addresses, problem := s.AddressesOn(usesProxy, c.hosts)
		assert.Equal(t, c.address, addresses["db"], name)
		assert.Equal(t, c.problem == "", problem == "", "%s: %s", name, problem)
		assert.Contains(t, problem, c.problem, name)
	}
}

func TestPortCheckConsidersOnlyEnvironmentsOnTheSameHosts(t *testing.T) {
	s := proxyOnTwoOfThree()
	s.Used = append(s.Used,
		UsedEnvironment{Name: "proxy/everywhere", Listen: "private:1", Selector: []string{"proxy"}},
		UsedEnvironment{Name: "proxy/on-a", Listen: "private:2", Home: "a"},
		UsedEnvironment{Name: "proxy/on-c", Listen: "private:3", Home: "c"},
		UsedEnvironment{Name: "proxy/on-loopback", Listen: "127.0.0.1:4", Home: "a"},
	)
	ports := func(used string) (found []string) {
		all, _ := s.OtherPorts("shop/production", map[string]string{"db": used})
		for _, other := range all {
			found = append(found, other.Port)
		}
		return found
	}
	assert.Equal(t, []string{"1", "2"}, ports("proxy/production"))
	assert.Equal(t, []string{"5432", "1"}, ports("proxy/on-a"))
	assert.Empty(t, ports("proxy/on-c"), "the local addresses of different hosts only look the same")
}

func TestProductionGetsNoPortWarningAboutAStagingCopy(t *testing.T) {
	s := proxyOnTwoOfThree()
	s.Used = []UsedEnvironment{
		{Name: "db/production", Listen: "private:5432", Home: "a", TCP: true},
		{Name: "db/staging", Listen: "private:5433", Home: "a", TCP: true, IsCopy: true},
	}
	all, likely := s.OtherPorts("shop/production", map[string]string{"db": "db/production"})
	assert.Len(t, all, 1)
	assert.Empty(t, likely)
	_, likely = s.OtherPorts("shop/staging", map[string]string{"db": "db/staging"})
	assert.Len(t, likely, 1)
}
