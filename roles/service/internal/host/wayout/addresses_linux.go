// This file asks the kernel for the host's addresses. Package net would read the table of all interfaces, and then all
// addresses for each. Every container adds an interface, and is checked every few seconds.

package wayout

import (
	"encoding/binary"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// addressesLike returns the host's addresses of the same family as an address. After an error it returns none.
func addressesLike(address netip.Addr) (all []interfaceAddress) {
	family := unix.AF_INET6
	if address.Is4() {
		family = unix.AF_INET
	}
	table, _ := syscall.NetlinkRIB(unix.RTM_GETADDR, family)
	messages, _ := syscall.ParseNetlinkMessage(table)
	for _, m := range messages {
		var header unix.IfAddrmsg
		_, err := binary.Decode(m.Data, binary.NativeEndian, &header)
		if err != nil || m.Header.Type != unix.RTM_NEWADDR {
			continue
		}
		attributes, _ := syscall.ParseNetlinkRouteAttr(&m)
		var own netip.Addr
		for _, a := range attributes { // On a point-to-point link, IFA_ADDRESS is the peer's.
			if a.Attr.Type == unix.IFA_LOCAL || a.Attr.Type == unix.IFA_ADDRESS && !own.IsValid() {
				own, _ = netip.AddrFromSlice(a.Value)
			}
		}
		all = append(all, interfaceAddress{header.Index, netip.PrefixFrom(own, int(header.Prefixlen))})
	}
	return all
}

// nameOf returns the name of a network interface, or "" if it is gone.
func nameOf(index uint32) string {
	socket, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer unix.Close(socket)
	request, _ := unix.NewIfreq("") // Only a long name is an error.
	request.SetUint32(index)
	if unix.IoctlIfreq(socket, unix.SIOCGIFNAME, request) != nil {
		return ""
	}
	return request.Name()
}
