// This file tests which rules of ufw are advised. `make hosttest` follows the advice with the real ufw.

package setup

import (
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUfwNeedsOneRuleForAllPrivatePorts(t *testing.T) {
	const (
		active         = "-P INPUT DROP\n-P FORWARD DROP\n-A ufw-before-input -j ufw-user-input\n"
		ports, route   = "sudo ufw allow in on podman0 to 198.18.0.1 proto tcp", "sudo ufw route allow in on podman0"
		hasPorts       = "-A ufw-user-input -d 198.18.0.1/32 -i podman0 -p tcp -j ACCEPT\n"
		hasRoute       = "-A ufw-user-forward -i podman0 -j ACCEPT\n"
		hasOnlyOnePort = "-A ufw-user-input -i podman0 -p tcp -m tcp --dport 5432 -j ACCEPT\n"
	)
	require.True(t, isUfwActive(active))
	require.False(t, isUfwActive("-P INPUT ACCEPT\n-A INPUT -j ufw-before-input\n"))
	podman := containerNetwork{bridge: "podman0", private: netip.MustParseAddr("198.18.0.1")}
	for listing, want := range map[string][]string{
		active: {ports, route}, active + hasPorts: {route}, active + hasRoute + hasOnlyOnePort: {ports}, active + hasPorts + hasRoute: nil,
		"-P INPUT ACCEPT\n-P FORWARD ACCEPT\n": nil,
	} {
		require.Equal(t, want, podman.missingUfwRules(listing), listing)
	}
	docker := containerNetwork{bridge: "docker0", docker: true, private: podman.private}
	require.Equal(t, []string{"sudo ufw allow in on docker0 to 198.18.0.1 proto tcp"}, docker.missingUfwRules(active))
	require.Equal(t, []string{route}, containerNetwork{bridge: "podman0"}.missingUfwRules(active))
}
