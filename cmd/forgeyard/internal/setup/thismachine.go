// This file decides whether a host name resolves to the local machine. It also handles a machine whose
// public address is translated by its hosting provider (NAT).

package setup

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// PublicAddressFile is a file that lists IP addresses which reach this machine but are not on its interfaces,
// as with NAT. It is used instead of /etc/hosts, which cloud-init overwrites and other programs read.
const PublicAddressFile = "/opt/forgeyard/public-address"

// ownNameFile holds the host name that this server took over when the fleet was moved from another server. With it, the
// restore can finish before DNS is updated. Until then the name resolves to the old server, which shows a maintenance page.
const ownNameFile = "/opt/forgeyard/own-name"

var (
	// sharedRange is the shared address space that VPNs and carrier-grade NAT use.
	sharedRange = netip.MustParsePrefix("100.64.0.0/10")
	// probeRange holds the addresses of the network device that a keeper creates to test its containers' outbound connectivity.
	probeRange = netip.MustParsePrefix("198.51.100.0/24")
)

// OwnAddresses are the addresses of a machine.
type OwnAddresses struct {
	Interfaces []netip.Addr
	Translated []netip.Addr // the public NAT addresses listed in PublicAddressFile
}

// ReadOwnAddresses returns the addresses of this machine.
func ReadOwnAddresses() (own OwnAddresses) {
	networks, _ := net.InterfaceAddrs() // The error is ignored: without the interfaces' addresses, only loopback counts as this machine.
	for _, network := range networks {
		if prefix, err := netip.ParsePrefix(network.String()); err == nil {
			own.Interfaces = append(own.Interfaces, prefix.Addr())
		}
	}
	text, _ := os.ReadFile(PublicAddressFile) // The error is ignored, because most machines have no such file.
	own.Translated = parseAddresses(strings.Fields(string(text)))
	return own
}

// parseAddresses parses the words as IP addresses, and skips those that are invalid.
func parseAddresses(words []string) (addresses []netip.Addr) {
	for _, word := range words {
		if address, err := netip.ParseAddr(word); err == nil {
			addresses = append(addresses, address.Unmap().WithZone(""))
		}
	}
	return addresses
}

// AddressesOf returns the addresses of a name, or none if it cannot be resolved.
func AddressesOf(ctx context.Context, host string) []netip.Addr {
	found, _ := net.DefaultResolver.LookupHost(ctx, host) // The error is ignored, because callers treat every failure as a name without addresses.
	return parseAddresses(found)
}

// Foreign returns the given addresses that do not belong to this machine.
func (o OwnAddresses) Foreign(addresses []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addresses), func(a netip.Addr) bool {
		return a.IsLoopback() || slices.Contains(o.Interfaces, a) || slices.Contains(o.Translated, a)
	})
}

// MayBeTranslated reports whether a host name that resolves to the given addresses could reach this machine through NAT. That
// is possible if the name resolves to a single public IPv4 address, and this machine's interfaces have no public IPv4 address.
func (o OwnAddresses) MayBeTranslated(foreign []netip.Addr) bool {
	isPublic := func(a netip.Addr) bool {
		return a.Is4() && a.IsGlobalUnicast() && !a.IsPrivate() && !sharedRange.Contains(a)
	}
	hasPublic := slices.ContainsFunc(o.Interfaces, func(a netip.Addr) bool { return isPublic(a) && !probeRange.Contains(a) })
	return len(foreign) == 1 && isPublic(foreign[0]) && !hasPublic
}

// IsThisMachine reports whether a host name or IP address refers to the local machine. If a name resolves
// to several addresses, all of them must be local, because it could otherwise also lead to another machine.
func IsThisMachine(ctx context.Context, host string) bool {
	if isOwnName(host) {
		return true
	}
	addresses := AddressesOf(ctx, host)
	return len(addresses) > 0 && len(ReadOwnAddresses().Foreign(addresses)) == 0
}

func isOwnName(host string) bool {
	name, err := os.ReadFile(ownNameFile) // Most machines have no such file, so an error is normal.
	return err == nil && strings.EqualFold(strings.TrimSpace(string(name)), host)
}

// RecordOwnName stores name as this machine's own host name. Forgeyard commands on this machine then treat it as local, regardless of DNS.
func RecordOwnName(ctx context.Context, name string) error {
	return writeAsRoot(ctx, ownNameFile, name)
}

// ForgetOwnName undoes RecordOwnName.
func ForgetOwnName(ctx context.Context) error {
	return AsUser(ctx, "root", "rm", "-f", ownNameFile).Run()
}

// RecordPublicAddress writes PublicAddressFile as root.
func RecordPublicAddress(ctx context.Context, address netip.Addr) error {
	return writeAsRoot(ctx, PublicAddressFile, address.String())
}

func writeAsRoot(ctx context.Context, file, line string) error {
	const script = `umask 022; mkdir -p "${0%/*}" && echo "$1" >"$0.new" && sync "$0.new" && mv "$0.new" "$0"`
	if out, err := AsUser(ctx, "root", "sh", "-c", script, file, line).CombinedOutput(); err != nil {
		return fmt.Errorf("cannot write %s: %s (%w)", file, strings.TrimSpace(string(out)), err)
	}
	return nil
}

// ResolveDaemon returns the IP addresses at which to call the daemon on host. For a daemon on this machine behind NAT, it returns
// the loopback address. The public address may not work, because the hosting provider's firewall may allow only web traffic.
func ResolveDaemon(ctx context.Context, host string) ([]string, error) {
	if isOwnName(host) {
		return []string{"127.0.0.1"}, nil
	}
	found, err := net.DefaultResolver.LookupHost(ctx, host)
	return ReadOwnAddresses().shortCut(found), err
}

func (o OwnAddresses) shortCut(found []string) []string {
	addresses := parseAddresses(found)
	isTranslated := slices.ContainsFunc(addresses, func(a netip.Addr) bool { return slices.Contains(o.Translated, a) })
	if isTranslated && len(o.Foreign(addresses)) == 0 {
		return []string{"127.0.0.1"}
	}
	return found
}
