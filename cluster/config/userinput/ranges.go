// This file reads the entries of address lists.

package userinput

import (
	"fmt"
	"net/netip"
)

// ParseRange reads an IP address or a CIDR range. It converts IPv4 addresses in IPv6 notation, as the proxy does for peers.
func ParseRange(entry string) (netip.Prefix, error) {
	prefix, err := netip.ParsePrefix(entry)
	if address, notAddress := netip.ParseAddr(entry); notAddress == nil {
		prefix, err = netip.PrefixFrom(address, address.BitLen()), nil
	}
	if err != nil {
		return prefix, fmt.Errorf("%.80q is neither an IP address nor a CIDR range", entry)
	}
	const mappedBits = 96
	if prefix.Addr().Is4In6() && prefix.Bits() >= mappedBits {
		prefix = netip.PrefixFrom(prefix.Addr().Unmap(), prefix.Bits()-mappedBits)
	}
	return prefix, nil
}

// CheckPrefixLengths rejects an entry such as 203.0.113.7/0, where the very short prefix must be a mistake for /32 or /128.
func CheckPrefixLengths(ranges []netip.Prefix) error {
	const shortestPlausible = 8
	for _, r := range ranges {
		if r.Bits() >= shortestPlausible || r == r.Masked() {
			continue
		}
		admitted := "a large part of the internet"
		if r.Bits() == 0 {
			admitted = "everybody"
		}
		return fmt.Errorf("%s would admit %s; write %s for this one address, or %s if you mean that range", r, admitted, r.Addr(), r.Masked())
	}
	return nil
}
