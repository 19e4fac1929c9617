// This file tests the messages of the checks before forgeyard init --server.

package installer

import (
	"cmp"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

func TestPortInUseErrorNamesTheListeningProgram(t *testing.T) {
	const sockets = `udp UNCONN 0 0      0.0.0.0:443   0.0.0.0:* users:(("quic",pid=7,fd=3))
udp UNCONN 0 0            *:7444        *:*
tcp LISTEN 0 511    0.0.0.0:80    0.0.0.0:* users:(("nginx",pid=9,fd=5),("nginx",pid=8,fd=5))
tcp LISTEN 0 511       [::]:80       [::]:* users:(("nginx",pid=9,fd=6))
tcp LISTEN 0 511  127.0.0.1:8080  0.0.0.0:* users:(("node",pid=10,fd=6))
tcp LISTEN 0 511 100.64.0.1%tun0:443 0.0.0.0:* users:(("a vpn",pid=11,fd=6))
`
	require.Equal(t, []string{
		"UDP port 7444 is in use by another program", "TCP port 80 is in use by nginx", "TCP port 443 is in use by a vpn",
	}, takenPorts(sockets))
	require.Empty(t, takenPorts(""))
}

func TestServerNameMustResolveToThisMachine(t *testing.T) {
	addresses := func(list string) (all []netip.Addr) {
		for word := range strings.FieldsSeq(list) {
			all = append(all, netip.MustParseAddr(word))
		}
		return all
	}
	for title, c := range map[string]struct{ name, leadsTo, interfaces, recorded, translated, hint string }{
		"its own address":      {leadsTo: "203.0.113.7 127.0.1.1", interfaces: "203.0.113.7"},
		"NAT":                  {leadsTo: "203.0.113.7 2001:db8::7", interfaces: "10.0.0.7 100.64.0.7 198.51.100.2 2001:db8::7", translated: "203.0.113.7"},
		"NAT, as recorded":     {leadsTo: "203.0.113.7", interfaces: "192.0.2.7", recorded: "203.0.113.7"},
		"NAT, a new address":   {leadsTo: "203.0.113.8", interfaces: "10.0.0.7", recorded: "203.0.113.7", translated: "203.0.113.8"},
		"no record":            {hint: "create an A record"},
		"another public one":   {leadsTo: "203.0.113.7", interfaces: "192.0.2.7", hint: "&& echo 203.0.113.7 >"},
		"another private one":  {leadsTo: "10.0.0.8", interfaces: "10.0.0.7", hint: "correct its A and AAAA records"},
		"two machines":         {leadsTo: "203.0.113.7 203.0.113.8", interfaces: "10.0.0.7", hint: "correct its A and AAAA records"},
		"an old AAAA record":   {leadsTo: "10.0.0.7 2001:db8::8", interfaces: "10.0.0.7", hint: "correct its A and AAAA records"},
		"a translated address": {name: "203.0.113.7", leadsTo: "203.0.113.7", recorded: "203.0.113.7", hint: "a DNS name that points at this machine"},
	} {
		t.Run(title, func(t *testing.T) {
			own := setup.OwnAddresses{Interfaces: addresses(c.interfaces), Translated: addresses(c.recorded)}
			translated, err := translatedAddress(cmp.Or(c.name, "server.example.org"), addresses(c.leadsTo), own)
			require.Equal(t, append(addresses(c.translated), netip.Addr{})[0], translated)
			if c.hint == "" {
				require.NoError(t, err)
				return
			}
			var refusal *cluster.Error
			require.ErrorAs(t, err, &refusal)
			require.Contains(t, refusal.Hint, c.hint)
		})
	}
}

func TestProbeSucceedsIfAnyPortIsOpen(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	open := l.Addr().(*net.TCPAddr).AddrPort()
	const closed = 0 // Nothing can listen on port 0.
	require.True(t, answersAt(t.Context(), open.Addr(), closed, open.Port()))
	require.False(t, answersAt(t.Context(), open.Addr(), closed))
}
