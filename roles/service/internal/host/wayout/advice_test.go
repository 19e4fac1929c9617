// This file tests the firewall rules that Forgeyard suggests for common firewalls. `make hosttest` tries those suggestions on real firewalls.

package wayout

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	podman = network{bridge: "podman0", subnet: netip.MustParsePrefix("10.88.0.0/16"), uplink: "eth0"}
	docker = network{docker: true, bridge: "docker0", subnet: netip.MustParsePrefix("172.17.0.0/16"), uplink: "eth0"}
)

const (
	ufwRules    = "-P FORWARD DROP\n-A FORWARD -j ufw-before-forward\n-A ufw-before-forward -j ufw-user-forward\n"
	dockerRules = "-P FORWARD DROP\n-A FORWARD -j DOCKER-USER\n-A FORWARD -i docker0 ! -o docker0 -j ACCEPT\n"
	// viewOfIPTables is the output of nft for rules that were created with iptables.
	viewOfIPTables = "table ip filter {\n\tchain FORWARD {\n\t\ttype filter hook forward priority filter; policy drop;\n\t}\n}\n"
)

// table returns a table of nftables whose forward chain has a policy and rules.
func table(name, policy, rules string) string {
	return "table " + name + " {\n\tset admins {\n\t\ttype ipv4_addr\n\t}\n\n\tchain input {\n\t\ttype filter hook input priority filter; policy drop;\n\t}\n\n" +
		"\tchain forward {\n\t\ttype filter hook forward priority filter; policy " + policy + ";\n\t\t" + rules + "\n\t}\n}\n"
}

func TestAdviceNamesTheFirewallThatDropsContainerTraffic(t *testing.T) {
	const (
		ufw      = "ufw drops their packets; run: sudo ufw route allow in on podman0"
		nft      = "sudo nft insert rule inet own forward iifname podman0 accept && sudo nft insert rule inet own forward oifname podman0 ct state"
		iptables = "iptables drops their packets; run: sudo iptables -I FORWARD -i "
		passes   = "oifname \"podman0\" ct state established,related accept\n\t\tiifname \"podman0\" accept"
	)
	for name, c := range map[string]struct {
		network
		firewall
		want string
	}{
		"ufw":                        {podman, firewall{filter: ufwRules, nftables: viewOfIPTables}, ufw},
		"ufw beside Docker":          {podman, firewall{filter: dockerRules + ufwRules}, ufw},
		"ufw has the rule already":   {podman, firewall{filter: ufwRules + "-A ufw-user-forward -i podman0 -j ACCEPT\n"}, iptables + "podman0"},
		"ufw is disabled":            {podman, firewall{filter: "-P FORWARD DROP\n-A FORWARD -j ufw-before-forward\n"}, iptables + "podman0"},
		"Docker beside Podman":       {podman, firewall{filter: dockerRules, nftables: viewOfIPTables}, "Docker lets iptables forward only its own"},
		"a rule in DOCKER-USER":      {docker, firewall{filter: dockerRules + ufwRules + "-A DOCKER-USER -j DROP\n"}, iptables + "docker0"},
		"a policy of nftables":       {podman, firewall{filter: ufwRules, nftables: table("inet own", "drop", "")}, nft},
		"a last rule of nftables":    {podman, firewall{nftables: table("inet own", "accept", "counter packets 3 bytes 180 reject")}, nft},
		"nftables drops the answers": {podman, firewall{nftables: table("inet own", "drop", `iifname "podman0" accept`)}, nft},
		"nftables has the rules":     {podman, firewall{filter: ufwRules, nftables: table("inet own", "drop", passes)}, ufw},
		"nftables drops only IPv6":   {podman, firewall{filter: ufwRules, nftables: table("ip6 own", "drop", "")}, ufw},
		"Podman's own table":         {podman, firewall{filter: ufwRules, nftables: table("inet netavark", "accept", "ct state invalid drop")}, ufw},
		"firewalld":                  {podman, firewall{nftables: table("inet firewalld", "accept", "reject")}, "--zone=trusted --add-source=10.88.0.0/16"},
		"the table mangle":           {podman, firewall{filter: ufwRules, mangle: "-P FORWARD ACCEPT\n-A FORWARD -j DROP\n"}, "-t mangle -I FORWARD -i podman0"},
		"no listing":                 {podman, firewall{}, "let the firewall forward what comes from podman0"},
	} {
		found := c.explainDrop(c.network)
		require.Equal(t, Dropped, found.Fault, name)
		require.Contains(t, found.Advice, c.want, name)
	}
}

func TestFirewallCheckAcceptsAnOutboundAllowRule(t *testing.T) {
	for rule, applies := range map[string]bool{
		"-A ufw-user-forward -i podman0 -o eth0 -j ACCEPT":                        true,
		"-A FORWARD -s 10.0.0.0/8 -o eth+ -j ACCEPT":                              true,
		"-A FORWARD -o eth0 -m conntrack --ctstate NEW,ESTABLISHED -j ACCEPT":     true,
		"\t\tiifname \"podman*\" oifname { \"eth0\", \"eth1\" } accept":           true,
		"-A FORWARD -i wg0 -o eth0 -j ACCEPT":                                     false,
		"-A FORWARD -s 10.8.0.0/24 -o eth0 -j ACCEPT":                             false,
		"-A FORWARD -i podman0 ! -o eth0 -j ACCEPT":                               false,
		"-A FORWARD -i podman0 -o eth0 -j DROP":                                   false,
		"-A FORWARD -i podman0 -o eth01 -j ACCEPT":                                false,
		"-A FORWARD -o eth0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT": false,
		"-A OUTPUT -o eth0 -j ACCEPT":                                             false,
		"-A OUTPUT -j ufw-user-output\n-A ufw-user-output -o eth0 -j ACCEPT":      false,
		"-A ufw-user-forward -o eth0 -p udp -m udp --dport 53 -j ACCEPT":          false,
		"\t\toifname \"eth0\" udp dport 53 accept":                                false,
		"\t\toifname != \"eth0\" accept":                                          false,
	} {
		f := firewall{filter: ufwRules + rule + "\n"}
		if !strings.HasPrefix(rule, "-A") {
			f = firewall{nftables: table("inet own", "drop", rule)}
		}
		require.Equal(t, applies, f.explainDrop(podman) == Finding{}, rule)
	}
	const outgoing = "table inet own {\n\tchain outgoing {\n\t\toifname \"eth0\" accept\n\t}\n}\n"
	require.NotZero(t, firewall{nftables: table("inet own", "drop", "") + outgoing}.explainDrop(podman))
	require.NotZero(t, firewall{nftables: table("inet other", "drop", "jump outgoing") + outgoing}.explainDrop(podman))
	require.Zero(t, firewall{nftables: table("inet own", "drop", "jump outgoing") + outgoing}.explainDrop(podman))
}

func TestAdviceForMissingMasqueradingNamesTheRuleToAdd(t *testing.T) {
	found := firewall{nat: "-A POSTROUTING -s 10.8.0.0/24 -o eth0 -j MASQUERADE\n"}.explainSource(docker)
	require.Equal(t, NotMasqueraded, found.Fault)
	require.Contains(t, found.Advice, "sudo iptables -t nat -A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE;")
	require.Zero(t, firewall{nat: "-A POSTROUTING -s 172.16.0.0/12 -o eth0 -j MASQUERADE\n"}.explainSource(docker))
	require.Zero(t, firewall{nftables: "\t\toifname \"eth0\" masquerade\n"}.explainSource(docker))
}
