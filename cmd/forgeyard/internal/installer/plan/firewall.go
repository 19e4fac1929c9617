// This file checks that ufw lets a host's containers follow a change of its private address.

package plan

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// portsInARule is the most ports that ufw accepts in one rule.
const portsInARule = 15

// firewallProblem returns a problem if the host gets another private address, and ufw admits its containers only to the present one.
// The rule that init prints is of that kind.
func (h *HostPlan) firewallProblem() string {
	change, state := h.keeperChange(), h.machine.State
	present, next := addressIn(change, "- "), addressIn(change, "+ ")
	if change.Action == Keep || !present.IsValid() || !next.IsValid() {
		return ""
	}
	var rules []ufwRule
	for _, line := range state.UfwRules {
		if rule, ok := parseUfwRule(line); ok {
			rules = append(rules, rule)
		}
	}
	var commands []string
	for _, narrow := range rules {
		if narrow.from == "" || narrow.to != netip.PrefixFrom(present, present.BitLen()) {
			continue
		}
		var lost []string
		for _, open := range slices.SortedFunc(slices.Values(state.KeeperPorts), netip.AddrPort.Compare) {
			admitsNext := func(r ufwRule) bool { return r.admits(narrow.from, netip.AddrPortFrom(next, open.Port())) }
			if narrow.admits(narrow.from, open) && !slices.ContainsFunc(rules, admitsNext) {
				lost = append(lost, strconv.Itoa(int(open.Port())))
			}
		}
		// Name the ports, because etcd and others may listen on a real address.
		for ports := range slices.Chunk(lost, portsInARule) {
			commands = append(commands, fmt.Sprintf("sudo ufw allow in on %s to any port %s proto tcp", narrow.from, strings.Join(ports, ",")))
		}
	}
	if commands == nil {
		return ""
	}
	return fmt.Sprintf("ufw admits its containers only to %s, so at %s they would lose their databases; first run there: %s",
		present, next, strings.Join(commands, " && "))
}

// addressIn returns the private address in the lines of a change that begin with mark. It is invalid if they have none.
func addressIn(c Change, mark string) (address netip.Addr) {
	for _, line := range c.Lines {
		if text, found := strings.CutPrefix(line, mark+addressVariable); found {
			address, _ = netip.ParseAddr(text)
		}
	}
	return address
}

// ufwRule is a rule that accepts TCP connections. A zero field matches everything.
type ufwRule struct {
	from  string // an interface
	to    netip.Prefix
	ports string // such as 80,5432:5440
}

// parseUfwRule reads a line of iptables -S. It returns false for a rule with any condition that ufwRule lacks.
func parseUfwRule(line string) (r ufwRule, accepts bool) {
	for pair := range slices.Chunk(strings.Fields(line), 2) {
		switch option, value := pair[0], pair[len(pair)-1]; {
		case option == "-i":
			r.from = value
		case option == "-d":
			r.to, _ = netip.ParsePrefix(value)
		case option == "--dport", option == "--dports":
			r.ports = value
		case option == "-j":
			accepts = value == "ACCEPT"
		case option == "-A", option == "-m", option == "--comment", option == "-p" && value == "tcp":
		default:
			return r, false
		}
	}
	return r, accepts
}

func (r ufwRule) admits(from string, to netip.AddrPort) bool {
	hasPort := func(span string) bool {
		first, last, isRange := strings.Cut(span, ":")
		low, _ := strconv.Atoi(first)
		high, _ := strconv.Atoi(last)
		return int(to.Port()) == low || isRange && low <= int(to.Port()) && int(to.Port()) <= high
	}
	return (r.from == "" || r.from == from) && (!r.to.IsValid() || r.to.Contains(to.Addr())) &&
		(r.ports == "" || slices.ContainsFunc(strings.Split(r.ports, ","), hasPort))
}
