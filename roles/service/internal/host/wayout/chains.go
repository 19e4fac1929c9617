// This file reads the chains of a firewall, and finds the rules that forwarded packets can reach.

package wayout

import (
	"regexp"
	"slices"
	"strings"
)

// chain is a chain of iptables or nftables.
type chain struct {
	family, table, name string
	forwards            bool // forwards is set if the kernel passes forwarded IPv4 packets to the chain.
	drops               bool // drops is set if a chain of nftables drops what no rule has accepted.
	rules               []string
}

var (
	dropsAll     = regexp.MustCompile(`policy drop;|^(counter packets \d+ bytes \d+ )?(log( prefix "[^"]*")? )?(drop|reject)\b`)
	acceptsKnown = regexp.MustCompile(`ct state .*established.*accept`)
	jumps        = regexp.MustCompile(`(?:^|\s)(?:-j|-g|jump|goto) ([^\s,]+)`)
)

// passes reports whether the nftables chain accepts all packets from the named network interface, and the replies to them.
func (c chain) passes(name string) bool {
	return slices.Contains(c.rules, `iifname "`+name+`" accept`) && slices.ContainsFunc(c.rules, acceptsKnown.MatchString)
}

// nftChains reads the output of nft list ruleset.
func nftChains(ruleset string) (found []chain) {
	var c chain
	for line := range strings.Lines(ruleset) {
		line = strings.TrimSpace(line)
		switch fields := strings.Fields(line); {
		case len(fields) >= 4 && fields[0] == "table":
			c = chain{family: fields[1], table: fields[2]}
		case len(fields) >= 3 && fields[0] == "chain":
			c = chain{family: c.family, table: c.table, name: fields[1]}
		case line == "}" && c.name != "":
			found, c = append(found, c), chain{family: c.family, table: c.table}
		default:
			c.forwards = c.forwards || strings.Contains(line, "hook forward") && (c.family == "ip" || c.family == "inet")
			c.rules, c.drops = append(c.rules, line), c.drops || dropsAll.MatchString(line)
		}
	}
	return found
}

// iptablesChains reads the output of iptables -S.
func iptablesChains(listing string) (found []chain) {
	for line := range strings.Lines(listing) {
		fields := strings.Fields(line)
		if len(fields) < 2 || fields[0] != "-A" {
			continue
		}
		i := slices.IndexFunc(found, func(c chain) bool { return c.name == fields[1] })
		if i < 0 {
			i, found = len(found), append(found, chain{name: fields[1], forwards: fields[1] == "FORWARD"})
		}
		found[i].rules = append(found[i].rules, strings.TrimSpace(line))
	}
	return found
}

// forwardRules returns the rules that a forwarded packet can reach, one on each line. Those for the host's own traffic do not apply to containers.
func forwardRules(chains []chain) string {
	var rules strings.Builder
	visited := make([]bool, len(chains))
	var visit func(reached func(chain) bool)
	visit = func(reached func(chain) bool) {
		for i, c := range chains {
			if visited[i] || !reached(c) {
				continue
			}
			visited[i] = true
			for _, rule := range c.rules {
				rules.WriteString(" " + rule + "\n")
				for _, target := range jumps.FindAllStringSubmatch(rule, -1) {
					visit(func(next chain) bool {
						return next.family == c.family && next.table == c.table && next.name == target[1]
					})
				}
			}
		}
	}
	visit(func(c chain) bool { return c.forwards })
	return rules.String()
}
