// This file tests that a new private address cuts no container off. `make hosttest` follows the advice with the real ufw.

package plan

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNewPrivateAddressWaitsForItsRuleOfUfw(t *testing.T) {
	const narrow = "-d 198.18.0.1/32 -i docker0 -p tcp -j ACCEPT\n"
	for rules, lost := range map[string]string{
		"":     "",
		narrow: "5432,6379",
		narrow + "-i docker0 -p tcp -m tcp --dport 5432 -j ACCEPT":                  "6379",
		narrow + "-i docker0 -p tcp -m multiport --dports 5432,6379 -j ACCEPT":      "",
		narrow + "-i docker0 -p tcp -m multiport --dports 80,5000:6000 -j ACCEPT":   "6379",
		narrow + "-d 10.0.0.0/24 -i docker0 -j ACCEPT":                              "",
		narrow + "-i podman0 -p tcp -m multiport --dports 5432,6379 -j ACCEPT":      "5432,6379",
		narrow + "-s 10.0.0.12/32 -p tcp -m multiport --dports 5432,6379 -j ACCEPT": "5432,6379",
		narrow + "-i docker0 -p udp -j ACCEPT":                                      "5432,6379",
		narrow + "-i docker0 -p tcp -j DROP":                                        "5432,6379",
		"-i docker0 -p tcp -m tcp --dport 5432 -j ACCEPT":                           "",
	} {
		f := newFleet()
		f.h.changeKeeperUnit(newAddress)
		for rule := range strings.Lines(rules) {
			f.h.State.UfwRules = append(f.h.State.UfwRules, "-A ufw-user-input "+rule)
		}
		for _, port := range []string{"198.18.0.1:6379", "198.18.0.1:5432", "0.0.0.0:443"} {
			f.h.State.KeeperPorts = append(f.h.State.KeeperPorts, netip.MustParseAddrPort(port))
		}
		if p := Apply(f.Facts, false); lost == "" {
			require.Empty(t, p.Problems, rules)
		} else {
			require.ErrorContains(t, p.Refusal, "first run there: sudo ufw allow in on docker0 to any port "+lost+" proto tcp", rules)
		}
	}
}
