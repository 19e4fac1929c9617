// This file tests that the port for traffic between nodes stays reserved until the duplicate of its socket's file descriptor is closed.

package daemon

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDuplicatedSocketHoldsItsPortUntilReleased(t *testing.T) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	addr, release := conn.LocalAddr().String(), closeFirst(conn)
	require.NoError(t, conn.Close())
	_, err = net.ListenPacket("udp", addr)
	require.Error(t, err, "there is no second descriptor")
	release()
	conn, err = net.ListenPacket("udp", addr)
	require.NoError(t, err)
	require.NoError(t, conn.Close())
}
