// This file tests the findings about sites that only some hosts can answer.

package judge

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestDoctorNamesASiteThatOtherHostsCannotReach(t *testing.T) {
	e := &record.Environment{Name: "blog/live", Live: &record.Rollout{Instance: "i", Selector: []string{"web"}}}
	e.Home.Host, e.Domains = "a", make([]record.Domain, 1)
	s := record.Snapshot{Environments: []*record.Environment{e}}
	key := string(wire.RelayKey(make([]byte, wire.RelayKeySize)))
	for _, name := range []string{"a", "b"} {
		host := model.Host{Name: name, Labels: e.Live.Selector, Present: true, Capabilities: []string{key}}
		s.Hosts = append(s.Hosts, host)
	}
	e.NoteSelected(s.Hosts)
	found := Passing(s, nil)
	require.Len(t, found, 1)
	require.Equal(t, CodeUnsharedSite, found[0].Code)
	require.Equal(t, "blog/live on a", found[0].Evidence)

	address := netip.MustParseAddrPort("10.0.0.1:443")
	s.Hosts[0].Capabilities = []string{key, string(wire.RelayAddress(address.Addr()))}
	require.Empty(t, Passing(s, nil))

	unreached := map[string][]wire.HostPort{"b": {{Host: "a", Address: address}}}
	require.Equal(t, "b does not reach a at 10.0.0.1:443", Passing(s, unreached)[0].Evidence)
	s.Hosts[0].Present = false
	require.Empty(t, Passing(s, unreached), "an absent host has a finding of its own")
}
