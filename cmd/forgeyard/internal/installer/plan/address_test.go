// This file tests machines whose configured address does not belong to any of their network interfaces, as is the case behind NAT.

package plan

import (
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

func TestAddressBehindNATIsRefusedBeforeAnyChange(t *testing.T) {
	own := []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("fd00::1")}
	for name, c := range map[string]struct {
		host, listen string
		addresses    []netip.Addr
		refused      bool
	}{
		"a public address":           {"203.0.113.1", "203.0.113.1", own, true},
		"a public IPv6 address":      {"2001:db8::1", "2001:db8::1", own, true},
		"the private address":        {"10.0.0.1", "10.0.0.1", own, false},
		"another spelling":           {"fd00:0::1", "fd00:0::1", own, false},
		"a host name":                {"server.example.org", "0.0.0.0", own, false},
		"a listen that was edited":   {"203.0.113.1", "0.0.0.0", own, false},
		"another loopback address":   {"127.0.0.11", "127.0.0.11", own, false},
		"addresses that are unknown": {"203.0.113.1", "203.0.113.1", nil, false},
	} {
		m := installed(c.host, Silent, setup.Daemon)
		m.wipe()
		m.State.Addresses, m.Files[0].Content = c.addresses, []byte(`http: (listen: "`+net.JoinHostPort(c.listen, "7480")+`")`)
		p := Apply(Facts{Machines: []Machine{m}, Daemons: []Machine{m}, Admissions: map[string]setup.Admission{c.host: setup.Founds}}, false)
		if c.refused {
			require.ErrorContains(t, p.Refusal, "has only 10.0.0.1, fd00::1", name)
			require.ErrorContains(t, p.Refusal, "forgeyard fleet move "+c.host+"=NAME", name)
		} else {
			require.NoError(t, p.Refusal, name)
		}
	}
}

func TestFleetMoveRefusesAnEmptyMachineForAnExistingMember(t *testing.T) {
	for admission, allowed := range map[setup.Admission]bool{setup.Founds: true, setup.Joins: true, setup.Refused: false} {
		f := newFleet()
		f.b.wipe()
		f.Admissions = map[string]setup.Admission{"b": admission}
		require.Equal(t, allowed, Move(f.Facts, []string{"b"}, false).Refusal == nil, admission)
	}
}
