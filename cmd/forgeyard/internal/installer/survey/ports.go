// This file checks the ports between machines, and finds the rules that their ufw lacks. It changes no rule.

package survey

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

type port struct {
	protocol string
	number   int
}

var (
	visitorPorts = []port{{"tcp", 80}, {"tcp", 443}}
	publicPorts  = append(slices.Clone(visitorPorts), port{"tcp", 7443}, port{"tcp", 7480}, port{"udp", 7443},
		port{"udp", 7444})
	privatePorts = []port{{"tcp", 2379}, {"tcp", 2380}, {"tcp", setup.PatroniPort}, {"tcp", 8008}}
	patroniPorts = append(slices.Clone(privatePorts), port{"tcp", setup.ProxyPort})
)

func (p port) String() string {
	return fmt.Sprintf("%s port %d", strings.ToUpper(p.protocol), p.number)
}
func (p port) is(l Listener) bool { return l.Protocol == p.protocol && l.Port == p.number }

// at returns the argument of knock.sh for this port of a host.
func (p port) at(host string) string { return fmt.Sprintf("%s/%s/%d", p.protocol, host, p.number) }

func outsideTarget(address string) string {
	host, number, _ := net.SplitHostPort(address) // The caller has joined them.
	return "tcp/" + host + "/" + number
}

// Reply is what a machine has heard from a port.
type Reply string

// These are the words of knock.sh.
const (
	Answers Reply = "answers"
	Refuses Reply = "refuses" // The packet has arrived, but nothing listens.
	Unknown Reply = "unknown" // The name does not resolve.
	Silent  Reply = "silent"
)

// Replies maps each machine to the replies of the ports at which it has knocked.
type Replies map[string]map[string]Reply

// Knock lets each machine try the ports that it needs on the others.
func Knock(ctx context.Context, fleet installer.Fleet, machines []Machine, n Needs) Replies {
	replies := Replies{}
	var knocks tasks.Children
	for _, from := range machines {
		heard := map[string]Reply{}
		replies[from.Host] = heard
		targets := targetsOf(from, machines, n)
		if from.Unreachable != "" || targets == nil {
			continue
		}
		knocks.Go(func() {
			// After a failure the machine has heard nothing, so each port counts as closed.
			out, _ := fleet.Machines.Run(ctx, from.Host, machine.Knock, nil, targets...)
			for _, reply := range []Reply{Answers, Refuses, Unknown, Silent} {
				for _, target := range installer.ValuesOf(string(reply), out) {
					heard[target] = reply
				}
			}
		})
	}
	knocks.Wait()
	return replies
}

func targetsOf(from Machine, machines []Machine, n Needs) (targets []string) {
	for _, to := range machines {
		if to.Host == from.Host || to.Unreachable != "" {
			continue
		}
		for _, p := range publicPorts {
			targets = append(targets, p.at(to.Host))
		}
		address, ports := n.privatePortsOf(to.Host)
		for _, p := range ports {
			targets = append(targets, p.at(address.String()))
		}
	}
	for _, address := range n.Outside {
		targets = append(targets, outsideTarget(address))
	}
	return targets
}

// privatePortsOf returns a machine's private address, and the ports that the others must reach there.
func (n Needs) privatePortsOf(host string) (address netip.Addr, ports []port) {
	if n.Addresses[host].IsValid() { // The hosts pass visitors to each other.
		ports = append(ports, visitorPorts...)
	}
	if n.Patroni[host].IsValid() {
		ports = append(ports, privatePorts...)
	}
	return cmp.Or(n.Patroni[host], n.Addresses[host]), ports
}

// closed lists the ports of an address that some other machine has not reached, and names one such machine.
func (r Replies) closed(to Machine, address string, ports []port) (closed []port, from string) {
	for _, p := range ports {
		for _, other := range slices.Sorted(maps.Keys(r)) {
			reply := r[other][p.at(address)]
			if other != to.Host && reply != Answers && reply != Refuses {
				closed, from = append(closed, p), other
				break
			}
		}
	}
	return closed, from
}

var acceptedPorts = regexp.MustCompile(`^-A ufw-user-input .*-p (tcp|udp) .*--dports? (\S+) .*-j ACCEPT$`)

// lacksRule reports whether the machine has an active ufw without any rule for a port.
func (m Machine) lacksRule(p port) bool {
	return m.Ufw != nil && !slices.ContainsFunc(m.Ufw, func(rule string) bool {
		match := acceptedPorts.FindStringSubmatch(rule)
		if match == nil || match[1] != p.protocol || strings.Contains(rule, " -i ") {
			return false
		}
		return slices.Contains(strings.Split(match[2], ","), strconv.Itoa(p.number))
	})
}

// split separates the ports for which ufw has no rule from those that something else blocks.
func (m Machine) split(closed []port) (byUfw, otherwise []port) {
	for _, p := range closed {
		if m.lacksRule(p) {
			byUfw = append(byUfw, p)
		} else if !slices.Contains(visitorPorts, p) { // A firewall may admit only the balancer to those.
			otherwise = append(otherwise, p)
		}
	}
	return byUfw, otherwise
}

func numbersOf(ports []port, protocol string) string {
	var numbers []string
	for _, p := range ports {
		if p.protocol == protocol {
			numbers = append(numbers, strconv.Itoa(p.number))
		}
	}
	return strings.Join(numbers, ",")
}

func describe(ports []port) string {
	var parts []string
	for _, protocol := range []string{"tcp", "udp"} {
		if numbers := numbersOf(ports, protocol); numbers != "" {
			parts = append(parts, strings.ToUpper(protocol)+" "+numbers)
		}
	}
	return strings.Join(parts, " and ")
}

func (v *Verdict) checkPublicPorts(m Machine, replies Replies) {
	closed, from := replies.closed(m, m.Host, publicPorts)
	if closed != nil && replies[from][closed[len(closed)-1].at(m.Host)] == Unknown {
		v.Refuse(m.Host, fmt.Sprintf("its name does not resolve on %s; give it a DNS record", from))
		return
	}
	if len(replies) == 1 { // No other machine can try the ports, so the rules must tell whether visitors get in.
		closed = visitorPorts
	}
	byUfw, otherwise := m.split(closed)
	for _, protocol := range []string{"tcp", "udp"} {
		if numbers := numbersOf(byUfw, protocol); numbers != "" {
			v.addRules(m.Host, fmt.Sprintf("sudo ufw allow %s/%s", numbers, protocol))
		}
	}
	// Only an ICMP message shows that a UDP port without a listener is open, and some firewalls drop those.
	isCertain := func(p port) bool { return p.protocol == "tcp" || slices.ContainsFunc(m.Listeners, p.is) }
	switch {
	case slices.ContainsFunc(otherwise, isCertain):
		v.Refuse(m.Host, fmt.Sprintf("%s does not reach its ports %s; open them in its firewall, "+
			"and in your provider's", from, describe(otherwise)))
	case otherwise != nil:
		v.Notes = append(v.Notes, fmt.Sprintf("%s: its ports %s could not be checked; "+
			"make sure that your provider's firewall admits them", m.Host, describe(otherwise)))
	}
}

func (v *Verdict) checkPrivatePorts(m Machine, n Needs, replies Replies) {
	address, ports := n.privatePortsOf(m.Host)
	closed, from := replies.closed(m, address.String(), ports)
	byUfw, otherwise := m.split(closed)
	if n.Addresses[m.Host].IsValid() {
		// One rule admits all these ports. If ufw has it already, something else blocks those that are closed.
		byUfw, otherwise = nil, closed
		if m.networkRules(n) != nil {
			otherwise = nil
		}
	}
	if byUfw != nil {
		for _, source := range n.sources(address) {
			rule := fmt.Sprintf("sudo ufw allow from %s to any port %s proto tcp", source, numbersOf(byUfw, "tcp"))
			v.addRules(m.Host, rule)
		}
	}
	if otherwise != nil {
		v.Refuse(m.Host, fmt.Sprintf("%s does not reach the ports %s of its private address %s; "+
			"attach both to the same private network, and open the ports there", from, describe(otherwise), address))
	}
}

// sources lists the addresses from which the other members connect to one.
func (n Needs) sources(own netip.Addr) (sources []string) {
	if n.Network.IsValid() {
		return []string{n.Network.String()}
	}
	for _, address := range slices.SortedFunc(maps.Values(n.Patroni), netip.Addr.Compare) {
		if address != own {
			sources = append(sources, address.String())
		}
	}
	return sources
}

func (v *Verdict) checkPorts(m Machine, n Needs, replies Replies) {
	v.checkPublicPorts(m, replies)
	v.checkPrivatePorts(m, n, replies)
	v.addRules(m.Host, m.ServiceRules(n)...)
	for _, address := range n.Outside {
		if replies[m.Host][outsideTarget(address)] != Answers {
			v.Refuse(m.Host, fmt.Sprintf("it does not reach %s; admit this machine there", address))
		}
	}
}
