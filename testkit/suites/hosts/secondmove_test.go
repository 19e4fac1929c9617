//go:build hosts

// This file tests a second attempt at a move, on a new server that takes over the old one's name.

package hosts

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSecondMoveKeepsTheOrdersSinceTheFirst(t *testing.T) {
	t.Parallel()
	l := newEmptyLab(t, operator, serverPackages)
	l.rent(operator, dockerServer)
	s := newOneServer(l)
	s.startForeign()
	s.foreign = s.foreignStart()
	s.install()
	s.backUp()
	old := *s
	s.replaceServer(3, serverName)
	s.pointDNS(s.name, old.shell, s.shell, outside)
	s.run(commandsOf(s.guide("When the server is lost"))[0])
	const last, restore = "forgeyard fleet backup --last --yes", "forgeyard fleet restore shop.recovery --postgres local --data --confirm forgeyard"

	t.Log("the new server's firewall fails the first restore, and the old server takes another order")
	old.run(last)
	s.addRulesFor(restore)
	const blocking = "deny in on docker0 to any port 5432 proto tcp" // A restore cannot foresee this rule.
	s.run("sudo ufw insert 1 " + blocking)
	s.refuses(restore, "FY-FLEET-006")
	s.run("sudo ufw delete " + blocking)
	resumed := old.run("forgeyard fleet backup --resume --yes")
	old.run(regexp.MustCompile(`forgeyard fleet backup --accept.*`).FindString(resumed))
	require.Equal(t, "stored\n", s.outside.run(visit+"/cgi-bin/order?2"))
	old.run(last)

	s.refuses(restore, "--start-over")
	s.run("forgeyard fleet backup")
	old.refuses("forgeyard fleet remove --here --force --yes", "--start-over")
	t.Log(s.run(restore + " --start-over"))
	s.pointDNS(s.name, s.shell, old.shell, s.shell, outside)
	require.Subset(t, strings.Fields(s.outside.run(visit+"/cgi-bin/orders")), []string{"1", "2"})

	old.refuses("forgeyard env restart shop/production", "FY-CLI-008")
	s.run("sudo ufw allow 7444/udp") // Without a firewall, the old server's keeper reaches the new daemon.
	s.awaitFor(2*time.Minute, "forgeyard cluster doctor -o json | grep 'fleet remove --here'")
	old.run("forgeyard fleet remove --here --yes")
	s.outside.run(visit + "/up")
}
