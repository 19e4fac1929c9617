// This file tests how the outbound connectivity probe parses data from the kernel and builds its packet.

package wayout

import (
	"encoding/hex"
	"net/netip"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyTCPSYNPacketsAreAnsweredWithAReset(t *testing.T) {
	// This is a TCP SYN from 10.88.0.2:40000 to 198.51.100.3:443. Its sequence number is 0xffffffff, to test the wraparound.
	request, err := hex.DecodeString("45000028000040003f060000" + "0a580002c6336403" + "9c4001bb" + "ffffffff00000000" + "5002faf000000000")
	require.NoError(t, err)
	source, answer := refuse(request)
	require.Equal(t, netip.MustParseAddr("10.88.0.2"), source)
	require.Equal(t, "c63364030a580002"+"01bb9c40"+"0000000000000000"+"5014", hex.EncodeToString(answer[12:34]))
	require.Zero(t, checksum(answer[:headerSize]))
	require.Zero(t, checksum(slices.Concat(answer[12:], []byte{0, protocolTCP, 0, headerSize})))
	require.EqualValues(t, 0x220d, checksum([]byte{0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7}), "the example of RFC 1071")

	changed := func(at int, to byte) []byte { p := slices.Clone(request); p[at] = to; return p }
	for name, packet := range map[string][]byte{"IPv6": changed(0, 0x60), "UDP": changed(9, 17), "a reset": changed(33, flagRST), "cut": request[:39]} {
		_, answer := refuse(packet)
		require.Nil(t, answer, name)
	}
}

func TestDefaultGatewayIsReadFromTheRouteTable(t *testing.T) {
	const head = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n"
	const onLink = "eth0\t0000580A\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0\n"
	require.Equal(t, netip.MustParseAddr("10.88.0.1"), defaultGateway(head+onLink+"eth0\t00000000\t0100580A\t0003\t0\t0\t100\t00000000\t0\t0\t0\n"))
	require.Zero(t, defaultGateway(head+onLink))
	require.Zero(t, defaultGateway(""))
}
