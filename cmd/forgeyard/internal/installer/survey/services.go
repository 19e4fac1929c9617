// This file finds the rules that a host's ufw lacks for the private ports of services, such as that of Redis.

package survey

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	services "github.com/forgeyard/forgeyard/roles/service/model"
)

// ServiceRules returns the commands that let containers and the other hosts reach a host's private ports. The rules
// name no port, so that a later database or staging copy needs no further one.
func (m Machine) ServiceRules(n Needs) (commands []string) {
	if m.Ufw == nil {
		return nil
	}
	commands = m.networkRules(n)
	for _, address := range []netip.Addr{netip.MustParseAddr(services.LocalAddress), n.Addresses[m.Host]} {
		for _, command := range setup.ContainerRules(strings.Join(m.Ufw, "\n"), m.UsesDocker, address) {
			if !slices.Contains(commands, command) {
				commands = append(commands, command)
			}
		}
	}
	return commands
}

// networkRules returns the commands that admit the private network to all TCP ports of the host's private address.
func (m Machine) networkRules(n Needs) (commands []string) {
	address := n.Addresses[m.Host]
	if !address.IsValid() || m.Ufw == nil || slices.Contains(m.Ufw, "-P INPUT ACCEPT") {
		return nil
	}
	for _, source := range n.sources(address) {
		if !slices.ContainsFunc(m.Ufw, func(rule string) bool { return admitsAllPorts(rule, source, address) }) {
			commands = append(commands, fmt.Sprintf("sudo ufw allow from %s to %s proto tcp", source, address))
		}
	}
	return commands
}

var ruleForAllPorts = regexp.MustCompile(`^-A ufw-user-input -s (\S+)(?: -d (\S+))?(?: -p tcp)? -j ACCEPT$`)

// admitsAllPorts reports whether a line of iptables -S admits a source, which is an address or a network.
func admitsAllPorts(rule, source string, to netip.Addr) bool {
	match := ruleForAllPorts.FindStringSubmatch(rule)
	if match == nil {
		return false
	}
	if !strings.Contains(source, "/") {
		source += "/32"
	}
	// The errors are ignored, because an invalid prefix contains nothing.
	wanted, _ := netip.ParsePrefix(source)
	from, _ := netip.ParsePrefix(match[1])
	target, _ := netip.ParsePrefix(match[2])
	return from.Contains(wanted.Addr()) && from.Bits() <= wanted.Bits() && (match[2] == "" || target.Contains(to))
}
