// This file tests which sites and hosts a host's directory lists.

package gateway

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func TestDirectoryListsOnlyHostsThatCanTakeAVisitor(t *testing.T) {
	key := string(wire.RelayKey(make([]byte, wire.RelayKeySize)))
	address := string(wire.RelayAddress(netip.MustParseAddr("10.0.0.11")))
	labels := []string{"env=production"}
	hosts := []relayRow{
		{Name: "a", Labels: labels, Capabilities: []string{key, address}},
		{Name: "b", Labels: labels, Capabilities: []string{key, address}},
		{Name: "own-port", Labels: labels, Capabilities: []string{key, address}, Listens: []string{":80"}},
		{Name: "local", Capabilities: []string{key}},
		{Name: "older", Labels: labels},
	}
	type names = []string
	for name, c := range map[string]struct {
		site           siteRow
		host           string
		serving, spare names
		open           bool
	}{
		"its own site":         {site: siteRow{Running: names{"a", "b"}}, host: "a"},
		"a first rollout":      {site: siteRow{Ordered: names{"a"}}, host: "b", spare: names{"a"}, open: true},
		"an older keeper":      {site: siteRow{Running: names{"older"}}, host: "a"},
		"no private address":   {site: siteRow{Running: names{"local"}}, host: "a"},
		"the port is not free": {site: siteRow{Running: names{"a"}}, host: "own-port", spare: names{"a"}},
		"the target of a move": {
			site: siteRow{Ordered: names{"a", "b"}, Running: names{"a"}}, host: "b", spare: names{"a"}, open: true,
		},
		"a broken copy": {
			site: siteRow{Running: names{"a", "b"}, Serving: names{"b"}}, host: "local",
			serving: names{"b"}, spare: names{"a"},
		},
	} {
		c.site.Selector = labels
		d := whereabouts{hosts, []siteRow{c.site}}.directories()(c.host)
		var want []wire.RemoteSite
		if c.spare != nil {
			want = []wire.RemoteSite{{Serving: c.serving, Spare: c.spare}}
		}
		require.Equal(t, want, d.Sites, name)
		require.Equal(t, c.open, d.Open, name)
		require.Len(t, d.Hosts, 3, name)
	}
}
