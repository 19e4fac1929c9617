// This file finds the rules that ufw lacks on a fleet of one server. It changes no rule.

package setup

import (
	"context"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// containerNetwork describes how a server's containers reach the private ports.
type containerNetwork struct {
	bridge  string
	docker  bool
	private netip.Addr // private is invalid if the server has no private address.
}

// MissingUfwRules returns the commands that let this machine's containers through ufw. It returns nil unless ufw
// is active, and the fleet has one machine, which the caller knows to be this one. The rules admit no other machine.
func (f Fleet) MissingUfwRules(ctx context.Context) []string {
	if len(f.Machines()) != 1 || len(f.DeployHosts) != 1 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	// The errors are ignored, because the keeper names a missing rule later, when a connection fails.
	listing, _ := AsUser(ctx, "root", "iptables", "-w", "5", "-S").Output()
	if !isUfwActive(string(listing)) {
		return nil
	}
	n := containerNetwork{bridge: "podman0"}
	n.private, _ = netip.ParseAddr(f.privateAddress(f.DeployHosts[0]))
	installed := func(program string) bool { _, err := exec.LookPath(program); return err == nil }
	if installed("docker") && !installed("podman") {
		n.bridge, n.docker = "docker0", true
	} else if name, _ := AsUser(ctx, "root", "podman", "network", "inspect", "--format", "{{.NetworkInterface}}", "podman").Output(); len(name) > 1 {
		n.bridge = strings.TrimSpace(string(name))
	}
	return n.missingUfwRules(string(listing))
}

// isUfwActive reads the output of iptables -S. A disabled ufw leaves its first chains behind, but not the jump to the user's rules.
func isUfwActive(listing string) bool { return strings.Contains(listing, " -j ufw-user-input\n") }

// ContainerRules returns the commands that let a host's containers reach one of its addresses, and other machines.
// The listing has the policies and the user's rules, as iptables -S prints them.
func ContainerRules(listing string, usesDocker bool, address netip.Addr) []string {
	n := containerNetwork{bridge: "podman0", docker: usesDocker, private: address}
	if usesDocker {
		n.bridge = "docker0"
	}
	return n.missingUfwRules(listing)
}

func (n containerNetwork) missingUfwRules(listing string) (commands []string) {
	lines := strings.Split(listing, "\n")
	has := func(rules ...string) bool {
		return slices.ContainsFunc(rules, func(rule string) bool { return slices.Contains(lines, rule) })
	}
	from, to := "-i "+n.bridge, "-A ufw-user-input -d "+n.private.String()+"/32 "
	admitted := has(to+from+" -p tcp -j ACCEPT", to+from+" -j ACCEPT", "-A ufw-user-input "+from+" -j ACCEPT")
	if n.private.Is4() && has("-P INPUT DROP") && !admitted {
		commands = append(commands, "sudo ufw allow in on "+n.bridge+" to "+n.private.String()+" proto tcp")
	}
	// Docker's own rules for forwarding come before those of ufw.
	if !n.docker && has("-P FORWARD DROP") && !has("-A ufw-user-forward "+from+" -j ACCEPT") {
		commands = append(commands, "sudo ufw route allow in on "+n.bridge)
	}
	return commands
}
