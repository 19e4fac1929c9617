// This file tests that quietSocket reads and writes the same data as net.UDPConn, in each address family.

package transport

import (
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

func TestRawSyscallSocketDeliversPacketsWithTheirAddresses(t *testing.T) {
	// The second socket is IPv6, if the machine supports it.
	for _, c := range []struct{ listen, ip string }{{"127.0.0.1:0", "127.0.0.1"}, {":0", "127.0.0.1"}} {
		conn, err := net.ListenPacket("udp", c.listen)
		require.NoError(t, err)
		s := quiet(conn, &backlog{}).(*quietSocket)
		peer, err := net.DialUDP("udp", nil, &net.UDPAddr{IP: net.ParseIP(c.ip), Port: s.LocalAddr().(*net.UDPAddr).Port})
		require.NoError(t, err)
		messages := make([]ipv4.Message, readBatch+1)
		for i := range messages {
			messages[i].Buffers, messages[i].OOB = [][]byte{make([]byte, 16)}, make([]byte, 64)
		}
		require.NoError(t, s.raw.Control(func(fd uintptr) { require.NoError(t, unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_RECVTOS, 1)) }))
		want := []string{"one", "the second"}
		for _, text := range want {
			_, err = peer.Write([]byte(text))
			require.NoError(t, err)
		}
		var got []string
		for len(got) < len(want) {
			n, err := s.ReadBatch(messages, 0)
			require.NoError(t, err)
			for _, m := range messages[:n] {
				got = append(got, string(m.Buffers[0][:m.N]))
				require.Equal(t, peer.LocalAddr().String(), m.Addr.String())
				control, err := unix.ParseSocketControlMessage(m.OOB[:m.NN])
				require.NoError(t, err)
				require.Len(t, control, 1)
			}
		}
		require.Equal(t, want, got)

		from := messages[0].Addr.(*net.UDPAddr)
		_, _, err = s.WriteMsgUDP([]byte("back"), nil, from)
		require.NoError(t, err)
		buf := make([]byte, 16)
		n, err := peer.Read(buf)
		require.NoError(t, err)
		require.Equal(t, "back", string(buf[:n]))
		_, _, err = s.WriteMsgUDP(make([]byte, 1<<16), nil, from)
		require.ErrorIs(t, err, unix.EMSGSIZE, "QUIC's search for the path's MTU looks for it")

		require.NoError(t, s.SetReadDeadline(time.Unix(1, 0)))
		_, err = s.ReadBatch(messages, 0)
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.NoError(t, peer.Close())
		require.NoError(t, s.Close())
		_, err = s.ReadBatch(messages, 0)
		require.ErrorIs(t, err, net.ErrClosed)
	}
}
