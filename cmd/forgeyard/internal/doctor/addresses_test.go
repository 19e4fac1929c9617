// This file tests that servers are found on machines that have several addresses.

package doctor

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/roles/store"
)

const dockerBridge = "172.17.0.1"

// rentedAddresses adds a private network to the machines of installed.
func rentedAddresses() Addresses {
	return Addresses{
		"a": {"10.0.0.1", "10.9.0.1", dockerBridge},
		"b": {"10.0.0.2", "10.9.0.2", dockerBridge},
		"c": {"10.0.0.3", "10.9.0.3", "fd09::3", dockerBridge},
	}
}

func resolveForTest(name string) []string {
	return map[string][]string{"db.test": {"10.9.0.3"}, "own.test": {"127.0.1.1"}}[name]
}

func TestServersAreFoundAtEveryAddressOfAMachine(t *testing.T) {
	only := func(host string) Locations { return Locations{PostgresHosts: []string{host}, Store: host} }
	private := []string{"10.9.0.1", "10.9.0.2", "10.9.0.3"}
	lastStandby := Locations{private, private[0], Standbys{1, 1, private[2:], private[1:2]}, amazonS3}
	for name, c := range map[string]struct {
		at           Locations
		lose, silent string
		want         string // the impact on PostgreSQL and on the store, and the names of what is lost
	}{
		"a private address":             {only("10.9.0.3"), "c", "", "down down [c web3]"},
		"another machine":               {only("10.9.0.3"), "b", "", "none none [b]"},
		"IPv6 in a long form":           {only("fd09:0::03"), "c", "", "down down [c web3]"},
		"a private name":                {only("db.test"), "c", "", "down down [c web3]"},
		"the last standby":              {lastStandby, "c", "", "down none [c web3]"},
		"named by its host":             {only("fd09::3"), "web3", "", "down down [c web3]"},
		"named by a private address":    {only("10.0.0.2"), "10.9.0.2", "", "down down [b 10.9.0.2]"},
		"a managed server":              {only("10.9.0.77"), "b", "", "none none [b]"},
		"a silent or older daemon":      {only("10.9.0.2"), "b", "b", "unknown unknown [b]"},
		"beside a silent daemon":        {only("10.9.0.2"), "a", "b", "none none [a]"},
		"on another machine than that":  {only("10.9.0.1"), "b", "b", "none none [b]"},
		"a host without a daemon":       {only("10.9.0.77"), "web9", "", "unknown unknown [web9]"},
		"an address of every machine":   {only(dockerBridge), "b", "", "unknown unknown [b]"},
		"a name that cannot be found":   {only("gone.test"), "b", "", "unknown unknown [b]"},
		"a name for a loopback address": {only("own.test"), "b", "", "unknown unknown [b]"},
	} {
		in := installed()
		s := Survey{Locations: c.at, Addresses: rentedAddresses(), Resolve: resolveForTest}
		delete(s.Addresses, c.silent)
		s.Services.Hosts = map[string]string{"web3": "10.9.0.3", "web9": "10.0.0.9"}
		s.Services.Without = func([]string) []diagnosis.EnvironmentEffect { return nil }
		w, err := s.Lose(in.Status, in.View, []string{c.lose})
		require.NoError(t, err, name)
		got := fmt.Sprint(w.Effects.PostgreSQL.Impact, " ", w.Effects.Store.Impact, " ", w.Lose)
		require.Equal(t, c.want, got, name)
	}
}

func TestDoctorFindsASinglePointAtAPrivateAddress(t *testing.T) {
	in := installed()
	in.Resolve = resolveForTest
	in.Locations = Locations{PostgresHosts: []string{"db.test"}, Standbys: Standbys{Count: 1}, Store: "10.9.0.2"}
	found := singlePoints(in)
	require.Len(t, found, 1)
	require.Contains(t, found[0].Summary, "may be", "no daemon has reported its addresses")

	for i, n := range in.Nodes {
		in.Nodes[i].Addresses = rentedAddresses()[n.Name]
	}
	found = singlePoints(in)
	require.Len(t, found, 2)
	require.Equal(t, "the daemons reach it only on db.test", found[0].Evidence)
	require.Equal(t, "it is on 10.9.0.2", found[1].Evidence)
}

func TestPrimaryInAContainerIsLocatedByTheConnectionString(t *testing.T) {
	named := store.Replication{Servers: []store.Server{{State: store.ServerPrimary}, {State: store.ServerStreaming}}}
	require.Empty(t, primaryAddress("172.17.0.2", named, rentedAddresses()))
	require.Equal(t, "10.9.0.1", primaryAddress("10.9.0.1", named, rentedAddresses()))
	require.Equal(t, "10.9.0.77", primaryAddress("10.9.0.77", store.Replication{}, rentedAddresses()))
}
