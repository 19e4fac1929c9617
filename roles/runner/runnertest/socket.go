// This file opens loopback sockets for tests that need the real transport.

package runnertest

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Endpoint opens a transport endpoint on loopback with the identity s, and closes it when the test
// finishes. It allows every request from peers of the given kind. If the kind is empty, it allows no peers.
func Endpoint(t testing.TB, ca *pki.Authority, s pki.Subject, accept pki.Kind) *transport.Endpoint {
	t.Helper()
	issued, err := ca.Issue(s, pki.Validity{})
	require.NoError(t, err)
	id, err := issued.Identity(ca)
	require.NoError(t, err)
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	incarnation := cluster.NewIncarnationID()
	e, err := transport.Listen(transport.Config{
		Conn: conn, Identity: id, Accept: accept,
		Hello: func() transport.Hello {
			return transport.Hello{Cluster: s.Cluster, ID: s.ID, Incarnation: incarnation, ProtocolMin: 1, ProtocolMax: 1}
		},
		Admit: func(transport.Peer, transport.Family, string) error { return nil },
	})
	require.NoError(t, err)
	t.Cleanup(func() { _ = e.Close() })
	return e
}
