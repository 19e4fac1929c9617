// This file collects the addresses of the daemons' machines, and decides from them on which machine a server runs.

package doctor

import (
	"context"
	"net/netip"
	"slices"
	"sync"

	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// methodAddresses asks a node for the addresses of its machine.
const methodAddresses = "addresses"

// ownAddresses returns the addresses at which other machines may reach this one.
func ownAddresses() (addresses []string) {
	own := setup.ReadOwnAddresses()
	for _, address := range slices.Concat(own.Interfaces, own.Translated) {
		if address.IsGlobalUnicast() {
			addresses = append(addresses, address.String())
		}
	}
	return addresses
}

// Addresses holds the IP addresses of each daemon's machine, by the daemon's name. It lacks the daemons that have not
// reported any.
type Addresses map[string][]string

// askAddresses asks all daemons for their addresses, and waits only briefly for a dead one.
func (e *Examiner) askAddresses(ctx context.Context) Addresses {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout/2)
	defer cancel()
	all := Addresses{}
	var mu sync.Mutex
	var asking tasks.Children
	for _, m := range e.host.Coordination.View().Members {
		asking.Go(func() {
			if reported := e.addressesOf(ctx, m.Node); len(reported) > 0 {
				mu.Lock()
				defer mu.Unlock()
				all[membership.Name(m)] = reported
			}
		})
	}
	asking.Wait()
	return all
}

// addressesOf returns the addresses of a daemon's machine, or nil if the daemon does not report them.
func (e *Examiner) addressesOf(ctx context.Context, node fsm.NodeID) (reported []string) {
	if node == e.host.Self.Node {
		return ownAddresses()
	}
	if e.host.Endpoint == nil {
		return nil
	}
	if e.host.Endpoint.Call(ctx, node, transport.FamilyControl, methodAddresses, true, &reported) != nil {
		return nil
	}
	return reported
}

// addresses returns what the nodes have reported with their other facts.
func (in Input) addresses() Addresses {
	all := Addresses{}
	for _, n := range in.Nodes {
		if len(n.Addresses) > 0 {
			all[n.Name] = n.Addresses
		}
	}
	return all
}

// owners counts the machines that have an address.
func (a Addresses) owners(address string) (count int) {
	for _, reported := range a {
		if slices.Contains(reported, address) {
			count++
		}
	}
	return count
}

// exclusive returns the addresses that identify a daemon's machine. It leaves out those that another machine has too,
// such as the address of Docker's bridge.
func (a Addresses) exclusive(daemon string) []string {
	return slices.DeleteFunc(slices.Clone(a[daemon]), func(address string) bool { return a.owners(address) > 1 })
}

// machine holds the names and the addresses of one machine.
type machine struct {
	names, addresses []string
	complete         bool // complete reports that the machine's daemon has listed all of its addresses.
}

// daemonMachine returns the machine of a daemon.
func (s Survey) daemonMachine(m fsm.Member) machine {
	name := membership.Name(m)
	found := newMachine(name, addressOf(m))
	found.addresses = append(found.addresses, s.Addresses.exclusive(name)...)
	found.complete = s.Addresses[name] != nil
	return found
}

func newMachine(name, address string) machine {
	m := machine{names: []string{name}}
	if address != "" && !isLoopback(address) {
		m.addresses = []string{address}
	}
	return m
}

// absorb adds the names and the addresses of another part of the same machine.
func (m *machine) absorb(other machine) {
	m.names = append(m.names, other.names...)
	m.addresses = append(m.addresses, other.addresses...)
	m.complete = m.complete || other.complete
}

// same reports whether two machines share a name or an address.
func (s Survey) same(a, b machine) bool {
	sharesName := slices.ContainsFunc(a.names, func(name string) bool { return slices.Contains(b.names, name) })
	return sharesName || slices.ContainsFunc(a.addresses, func(address string) bool { return s.hasAddress(b, address) })
}

// hasAddress reports whether a host name or an IP address leads to the machine m.
func (s Survey) hasAddress(m machine, location string) bool {
	return slices.Contains(m.addresses, location) || slices.ContainsFunc(m.addresses, func(address string) bool {
		return slices.ContainsFunc(s.ips(address), func(ip string) bool { return slices.Contains(s.ips(location), ip) })
	})
}

// ips returns the IP addresses of a host name or an IP address, in their canonical form.
func (s Survey) ips(location string) []string {
	if ip, err := netip.ParseAddr(location); err == nil {
		return []string{ip.Unmap().WithZone("").String()}
	}
	if s.Resolve == nil {
		return nil
	}
	return s.Resolve(location)
}

// isOn reports whether location refers to one of the given machines. It compares names first, and uses DNS only if
// that is inconclusive.
func (s Survey) isOn(machines []machine, location string, v fsm.View) bool {
	if location == "" || location == amazonS3 {
		return false
	}
	isDaemon := slices.ContainsFunc(v.Members, func(d fsm.Member) bool { return membership.Name(d) == location })
	return slices.ContainsFunc(machines, func(m machine) bool {
		return slices.Contains(m.names, location) || !isDaemon && s.hasAddress(m, location)
	})
}

// isPlaced reports whether the machine at location is known, or is known to be outside the fleet.
func (s Survey) isPlaced(location string, v fsm.View) bool {
	var known []machine
	for _, m := range v.Members {
		known = append(known, s.daemonMachine(m))
	}
	for name, address := range s.Services.Hosts {
		known = append(known, newMachine(name, address))
	}
	return location == amazonS3 || s.isOn(known, location, v)
}

// mayBeOn reports whether a server at location could run on one of the lost machines without that being known.
func (s Survey) mayBeOn(lost []machine, location string, v fsm.View) bool {
	if len(lost) == 0 || location == "" || s.isOn(lost, location, v) || s.isPlaced(location, v) {
		return false
	}
	ips := s.ips(location)
	isAmbiguous := func(ip string) bool { return isLoopback(ip) || s.Addresses.owners(ip) > 1 }
	isIncomplete := func(m machine) bool { return !m.complete }
	return len(ips) == 0 || slices.ContainsFunc(ips, isAmbiguous) || slices.ContainsFunc(lost, isIncomplete)
}

// unplaced returns the IP addresses of PostgreSQL and the artifact store that belong to no known machine.
func (s Survey) unplaced(v fsm.View) (ips []string) {
	for _, location := range s.servers() {
		if location != "" && !s.isPlaced(location, v) {
			ips = append(ips, s.ips(location)...)
		}
	}
	slices.Sort(ips)
	return slices.Compact(ips)
}
