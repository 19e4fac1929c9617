// This file determines the private address of each host, on which `listen: private:PORT` opens a port.

package setup

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	services "github.com/forgeyard/forgeyard/roles/service/model"
)

// localAddress is the value in private_addresses that selects an address reachable only by the machine and its
// containers.
const localAddress = "local"

// patroniAddress is the value in private_addresses that selects the machine's address in the fleet's Patroni. It
// therefore follows a replacement or a restore. A machine that is no member gets a local address.
const patroniAddress = "patroni"

// privateAddress returns the host's entry in private_addresses, or else the address by which the fleet knows the machine if that is
// a private IP address. Otherwise it returns "", so that a database never listens on a public address by accident.
func (f Fleet) privateAddress(host string) string {
	switch address, err := netip.ParseAddr(host); {
	case f.privateAddresses[host] == localAddress:
		return services.LocalAddress
	case f.SharesPatroniAddress(host):
		p, _ := f.Patroni()
		return cmp.Or(p.Machines[host], netip.MustParseAddr(services.LocalAddress)).String()
	case f.privateAddresses[host] != "":
		return f.privateAddresses[host]
	case err == nil && (address.IsPrivate() || sharedRange.Contains(address)):
		return address.String()
	}
	return ""
}

// SharesPatroniAddress reports whether a host's private address is the one that it has in Patroni.
func (f Fleet) SharesPatroniAddress(host string) bool {
	return f.privateAddresses[host] == patroniAddress
}

// LacksPrivateAddress reports whether the folder gives a host no address at which other machines reach it.
func (f Fleet) LacksPrivateAddress(host string) bool {
	return !f.hasAddressFlag() && (f.privateAddresses[host] == localAddress || f.privateAddress(host) == "")
}

// GivePrivateAddresses writes the addresses of hosts into fleet.yaml.
func (f Fleet) GivePrivateAddresses(addresses map[string]netip.Addr) error {
	p, _ := f.Patroni()
	return editDescription(f.Dir, func(top *yaml.Node) {
		for _, host := range slices.Sorted(maps.Keys(addresses)) {
			entry := valueOf(valueOf(top, "private_addresses", yaml.MappingNode), host, yaml.ScalarNode)
			entry.Value = addresses[host].String()
			if addresses[host] == p.Machines[host] {
				entry.Value = patroniAddress
			}
		}
	})
}

// PrivateAddress returns the private IP address to configure for this machine's keeper, or "" if there is none.
func (p page) PrivateAddress() string { return p.privateAddress(p.Host) }

// HasLocalAddress reports whether the keeper's unit must create its private address.
func (p page) HasLocalAddress() bool { return p.PrivateAddress() == services.LocalAddress }

// TellsKeeperItsAddress reports whether install.sh can pass the host's private address to a keeper that is already
// running. That is impossible for a machine-local address, because such an address is created only when the keeper starts.
func (p page) TellsKeeperItsAddress() bool {
	return p.DeployHost && p.PrivateAddress() != "" && !p.HasLocalAddress() && !p.hasAddressFlag()
}

func (f Fleet) hasAddressFlag() bool {
	return slices.ContainsFunc(f.KeeperFlags, func(flag string) bool { return strings.HasPrefix(flag, "--private-address") })
}

// giveLocalAddresses assigns localAddress as the private address of each given host that has none. The
// address is reachable only on the host itself, but lets its environments use `listen: private:PORT`.
func (f Fleet) giveLocalAddresses(hosts []string) error {
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return f.privateAddress(host) != "" })
	if len(hosts) == 0 {
		return nil
	}
	return editDescription(f.Dir, func(top *yaml.Node) {
		for _, host := range hosts {
			entry := valueOf(valueOf(top, "private_addresses", yaml.MappingNode), host, yaml.ScalarNode)
			entry.Value = cmp.Or(entry.Value, localAddress)
		}
	})
}

// Add adds the fleet's machines to fleet.yaml. Each new host that has no private address is given a
// local one, which only that host and its containers can reach.
func (f Fleet) Add() error {
	installed := func(host string) bool { return slices.Contains(f.Installed(host), DeployHost) }
	if err := f.Describe(); err != nil {
		return err
	}
	return f.giveLocalAddresses(slices.DeleteFunc(slices.Clone(f.DeployHosts), installed))
}

func (d description) checkPrivateAddresses() error {
	owners := map[netip.Addr]string{}
	for _, host := range slices.Sorted(maps.Keys(d.PrivateAddresses)) {
		switch address, err := netip.ParseAddr(d.PrivateAddresses[host]); {
		case !slices.Contains(d.DeployHosts, host):
			return fmt.Errorf("private_addresses names %q, which is not listed under deploy_hosts", host)
		case d.PrivateAddresses[host] == localAddress, d.PrivateAddresses[host] == patroniAddress:
		case err != nil || address.IsUnspecified():
			return fmt.Errorf("private_addresses: give %s one IP address without a port or a prefix length, or the word %s", host, localAddress)
		case owners[address] != "":
			return fmt.Errorf("private_addresses: %s and %s have the same address", owners[address], host)
		default:
			owners[address] = host
		}
	}
	return nil
}

// AddressNotes warns of a flag that gives several hosts the same private address.
func (f Fleet) AddressNotes() []string {
	if !f.hasAddressFlag() || len(f.DeployHosts) < 2 {
		return nil
	}
	return []string{"keeper_flags in fleet.yaml gives every host the same --private-address; remove the flag, and list each host under private_addresses"}
}

// DomainsAddress returns the IP address and HTTP port on which a host serves its domains, as seen from the host itself.
func (f Fleet) DomainsAddress() (ip, port string) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.StringVar(&ip, "bind", "", "")
	flags.StringVar(&port, "http-port", "80", "")
	_ = flags.Parse(f.KeeperFlags) // The error is ignored here, because the keeper reports invalid flags.
	return cmp.Or(ip, "127.0.0.1"), port
}
