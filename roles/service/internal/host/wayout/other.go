// Other systems than Linux have no network namespaces, so no container is checked there.

//go:build !linux

package wayout

import (
	"errors"
	"net/netip"
)

// InNetworkOf returns errors.ErrUnsupported.
func InNetworkOf(int, func()) error { return errors.ErrUnsupported }

func addressesLike(netip.Addr) []interfaceAddress { return nil }

func nameOf(uint32) string { return "" }

type tunnel struct{}

func openTunnel() (*tunnel, error) { return nil, errors.ErrUnsupported }

func (*tunnel) close()         {}
func (*tunnel) isRouted() bool { return false }

func (*tunnel) probe(int) (netip.Addr, bool, error) {
	return netip.Addr{}, false, errors.ErrUnsupported
}
