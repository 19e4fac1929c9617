// This file tests that daemons get distinct ports before any of them listens.

package fleet

import (
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachDaemonHasItsOwnPorts(t *testing.T) {
	held, err := net.Listen("tcp", "127.0.0.1:0") // occupies the first daemon's port
	require.NoError(t, err)
	defer held.Close()
	first := held.Addr().(*net.TCPAddr).Port
	for _, p := range []Ports{{HTTP: first, Step: 10}, {}} {
		taken := map[netip.AddrPort]bool{}
		for i := range 3 {
			require.NoError(t, (&Node{}).pickAddresses(p, i, taken))
		}
		require.Len(t, taken, 3*5)
	}
}
