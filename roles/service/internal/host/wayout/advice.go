// This file reads the host's firewall after a test of a container's outbound connectivity has failed, and names the rule that is missing. It changes no rule.

package wayout

import (
	"context"
	"fmt"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

const (
	cutOff = wire.Blocked + ": containers reach no other machine"
	// keepRules points to the documentation on making firewall rules permanent. It is appended to advice that adds rules which a reboot would remove.
	keepRules        = "; docs/hosts.md says how to keep a rule after a reboot"
	forwardingAdvice = cutOff + ", because the kernel forwards no packets; remove ip_forward=0 from /etc/sysctl.conf, /etc/sysctl.d " +
		"and /etc/ufw/sysctl.conf, and run: sudo sysctl -w net.ipv4.ip_forward=1"
)

func (n network) ipv6Advice() string {
	// Disable DNS, because a firewall would block the containers' access to Podman's name server.
	needs, create := "", "podman network create --ipv6 --disable-dns"
	if n.docker {
		needs, create = "install Docker 27 or later, ", "docker network create --ipv6"
	}
	return fmt.Sprintf("containers reach no other machine, because they have only IPv4, and this host has only IPv6; give the host an IPv4 "+
		"address, or %sgive keeper_flags in fleet.yaml the entry --container-args=--network=forgeyard, and run: "+
		"sudo %s forgeyard && forgeyard fleet apply && sudo systemctl restart forgeyard-keeper", needs, create)
}

// firewall holds the host's firewall rules, as iptables and nft print them. A field is empty if its program is not installed.
type firewall struct {
	filter, nat, mangle string // These are the output of iptables -S.
	nftables            string // nftables is the output of nft list ruleset.
}

func readFirewall(ctx context.Context) firewall {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	list := func(program string, args ...string) string {
		out, _ := exec.CommandContext(ctx, program, args...).Output() // The error is ignored: without the listing, the advice is only more general.
		return string(out)
	}
	return firewall{
		filter:   list("iptables", "-w", "2", "-S"),
		nat:      list("iptables", "-w", "2", "-t", "nat", "-S"),
		mangle:   list("iptables", "-w", "2", "-t", "mangle", "-S"),
		nftables: list("nft", "--terse", "list", "ruleset"),
	}
}

// explainDrop reports the first of the host's firewalls that does not accept the container's packets. A packet must be accepted by all of them.
func (f firewall) explainDrop(n network) Finding {
	if hasUplinkRule(forwardRules(iptablesChains(f.filter))+forwardRules(nftChains(f.nftables)), accepts, n) {
		return Finding{}
	}
	advise := func(format string, args ...any) Finding {
		return Finding{Dropped, cutOff + fmt.Sprintf(format, args...)}
	}
	chains := slices.DeleteFunc(nftChains(f.nftables), func(c chain) bool { return !c.forwards })
	for _, c := range chains {
		belongsToIPTables := c.family == "ip" && c.name == "FORWARD" && f.filter != ""
		if c.drops && !belongsToIPTables && c.table != "firewalld" && !c.passes(n.bridge) {
			return advise(", because nftables drops their packets; add both rules to /etc/nftables.conf, and run: "+
				"sudo nft insert rule %s iifname %s accept && sudo nft insert rule %[1]s oifname %[2]s ct state established,related accept",
				c.family+" "+c.table+" "+c.name, n.bridge)
		}
	}
	acceptsBridge := regexp.MustCompile(`(?m) -i ` + regexp.QuoteMeta(n.bridge) + `( ! -o \S+)? -j ACCEPT$`).MatchString(f.filter)
	hasFirewalld := slices.ContainsFunc(chains, func(c chain) bool { return c.table == "firewalld" })
	switch {
	case mangleDrops.MatchString(f.mangle) && !strings.Contains(f.mangle, "-i "+n.bridge+" -j ACCEPT"):
		return advise(", because the table mangle of iptables drops their packets; run: sudo iptables -t mangle -I FORWARD -i %s -j ACCEPT && "+
			"sudo iptables -t mangle -I FORWARD -o %[1]s -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"+keepRules, n.bridge)
	case strings.Contains(f.filter, "-j ufw-user-forward") && !acceptsBridge:
		return advise(", because ufw drops their packets; run: sudo ufw route allow in on %s", n.bridge)
	case hasFirewalld && !strings.Contains(f.filter, "-P FORWARD DROP"):
		return advise(", because firewalld drops their packets; run: sudo firewall-cmd --zone=trusted --add-source=%s && "+
			"sudo firewall-cmd --permanent --zone=trusted --add-source=%[1]s", n.subnet)
	case f.filter == "":
		return advise("; let the firewall forward what comes from %s, and the answers", n.bridge)
	}
	cause := "iptables drops their packets"
	if !n.docker && strings.Contains(f.filter, "-P FORWARD DROP") && strings.Contains(f.filter, "-j DOCKER-USER") {
		cause = "Docker lets iptables forward only its own packets"
	}
	return advise(", because %s; run: sudo iptables -I FORWARD -i %s -j ACCEPT && "+
		"sudo iptables -I FORWARD -o %[2]s -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"+keepRules, cause, n.bridge)
}

// explainSource reports a missing masquerading rule, with the command that adds it. The rule is missing
// when the container runtime is configured not to manage the firewall. The advice does not suggest changing
// that setting, because Docker would then expose other containers' published ports to the internet.
func (f firewall) explainSource(n network) Finding {
	if hasUplinkRule(f.nat+f.nftables, translates, n) {
		return Finding{}
	}
	return Finding{NotMasqueraded, fmt.Sprintf("%s, because nothing masquerades their addresses; run: "+
		"sudo iptables -t nat -A POSTROUTING -s %s ! -o %s -j MASQUERADE"+keepRules, cutOff, n.subnet, n.bridge)}
}

// These match the parts of a rule, in the syntax of iptables and of nftables.
var (
	accepts    = regexp.MustCompile(`-j ACCEPT|\saccept\b`)
	translates = regexp.MustCompile(`-j (MASQUERADE|SNAT)|\s(masquerade|snat)\b`)
	outputs    = regexp.MustCompile(`(?:[^!] -o|\soif(?:name)?) ({[^}]*}|\S+)`)
	inputs     = regexp.MustCompile(`(?:[^!] -i|\siif(?:name)?) ({[^}]*}|\S+)`)
	sources    = regexp.MustCompile(`(?:[^!] -s|\sip saddr) ([\d./]+)`)
	onlyKnown  = regexp.MustCompile(`(?i)state (related|established)(,(related|established))?\s`)
	notTCP     = regexp.MustCompile(`[^!] -p (udp|icmp)\b|\s(udp [sd]port|icmp type|(l4proto|protocol) (udp|icmp))\b`)

	mangleDrops = regexp.MustCompile(`(?m)^-(P FORWARD|A FORWARD -j) DROP$`)
)

// hasUplinkRule reports whether a firewall rule applies `action` to the container's packets specifically when they leave by the default
// route's interface. Connectivity probes leave through a test tunnel, so they miss such a rule, and their failure proves nothing.
func hasUplinkRule(rules string, action *regexp.Regexp, n network) bool {
	for rule := range strings.Lines(rules) {
		output, input, source := outputs.FindStringSubmatch(rule), inputs.FindStringSubmatch(rule), sources.FindStringSubmatch(rule)
		if output == nil || !namesInterface(output[1], n.uplink) || !action.MatchString(rule) || onlyKnown.MatchString(rule) || notTCP.MatchString(rule) {
			continue
		}
		fromBridge := input == nil || namesInterface(input[1], n.bridge)
		if fromBridge && (source == nil || overlaps(source[1], n.subnet)) {
			return true
		}
	}
	return false
}

func overlaps(text string, subnet netip.Prefix) bool {
	prefix, err := netip.ParsePrefix(text)
	return err == nil && prefix.Overlaps(subnet)
}

// namesInterface reports whether `value`, from a firewall rule, matches the network interface `name`.
// The value may be an interface name, a wildcard pattern, or a set of those.
func namesInterface(value, name string) bool {
	return slices.ContainsFunc(strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(`{}", `, r) }), func(pattern string) bool {
		prefix := strings.TrimRight(pattern, "+*")
		return pattern == name || prefix != pattern && strings.HasPrefix(name, prefix)
	})
}
