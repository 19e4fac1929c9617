// This file tests that the kernel's answers about addresses are read as package net reads them.

package wayout

import (
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInterfaceOfFindsEachAddressOfTheLoopback(t *testing.T) {
	loopback, err := net.InterfaceByName("lo")
	require.NoError(t, err)
	addresses, err := loopback.Addrs()
	require.NoError(t, err)
	require.NotEmpty(t, addresses)
	for _, address := range addresses {
		prefix := netip.MustParsePrefix(address.String())
		name, own := InterfaceOf(prefix.Addr())
		require.Equal(t, "lo", name)
		require.Equal(t, prefix, own)
	}
	name, own := InterfaceOf(netip.MustParseAddr("127.1.2.3"))
	require.Equal(t, "lo 127.0.0.1/8", name+" "+own.String())
	name, _ = InterfaceOf(netip.Addr{})
	require.Empty(t, name)
}
