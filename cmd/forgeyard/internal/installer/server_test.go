// This file tests the messages of the checks before forgeyard init --server.

package installer

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
)

func TestTakenPortsNameTheirPrograms(t *testing.T) {
	const sockets = `udp UNCONN 0 0      0.0.0.0:443   0.0.0.0:* users:(("quic",pid=7,fd=3))
udp UNCONN 0 0            *:7444        *:*
tcp LISTEN 0 511    0.0.0.0:80    0.0.0.0:* users:(("nginx",pid=9,fd=5),("nginx",pid=8,fd=5))
tcp LISTEN 0 511       [::]:80       [::]:* users:(("nginx",pid=9,fd=6))
tcp LISTEN 0 511  127.0.0.1:8080  0.0.0.0:* users:(("node",pid=10,fd=6))
tcp LISTEN 0 511 100.64.0.1%tun0:443 0.0.0.0:* users:(("a vpn",pid=11,fd=6))
`
	require.Equal(t, []string{
		"UDP port 7444 is in use by another program", "TCP port 80 is in use by nginx", "TCP port 443 is in use by a vpn",
	}, takenPorts(sockets))
	require.Empty(t, takenPorts(""))
}

func TestErrorForAnotherMachinesNameGivesAdvice(t *testing.T) {
	for hint, err := range map[string]error{
		"create an A record":            foreignName("server.example.org", nil),
		"127.0.1.1 server.example.org":  foreignName("server.example.org", []string{"203.0.113.7"}),
		"a DNS name that points at thi": foreignName("203.0.113.7", []string{"203.0.113.7"}),
	} {
		var refusal *cluster.Error
		require.ErrorAs(t, err, &refusal)
		require.Contains(t, refusal.Hint, hint)
	}
}
