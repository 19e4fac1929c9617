// This file tests the manual's upgrade instructions on fleets that were installed with an earlier Forgeyard version.

//go:build hosts

package hosts

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// deployWithoutShip deploys the manual's first service with the commands of the fourth release, which has no ship.
const deployWithoutShip = `forgeyard host label 10.0.0.31 env=production
forgeyard env set production.yaml
forgeyard release create shop 1.4.0 --file shop --file service.yaml
forgeyard env deploy shop/production 1.4.0 --wait`

func TestFleetOfTheFourthReleaseCanBeUpgraded(t *testing.T) {
	l := newLab(t)
	l.boot(11, 12, 13, agent, web)
	l.run("mkdir new; cp /usr/local/bin/forgeyard new")
	l.copy(released.BinaryOf(t, released.Fourth), "/usr/local/bin/forgeyard")
	l.run(strings.Replace(l.manual("install", "A fleet", "sh"), "--daemon", "--host", 1)) // In that Forgeyard version, the flag --daemon was called --host.
	deployServiceWith(l, deployWithoutShip)
	addDomain(l)
	service := l.root(web, "pgrep -x busybox")
	const hidden = "systemctl show --value -p ProtectProc forgeyard-keeper; grep -c hidepid=invisible /proc/$(pgrep -x busybox)/mounts || true"
	require.Equal(t, "default\n0\n", l.root(web, hidden))

	l.copy(scenario.Binary(t), "/usr/local/bin/forgeyard")
	steps := l.manual("upgrades", "2. Replace the binary", "sh") + l.manual("upgrades", "3. Activate, and finish schema changes", "sh") +
		l.manual("upgrades", "4. Update the units", "sh")
		// Below the floor the daemons restart together, so the command asks, and only a job may be refused meanwhile.
	out := l.run(load + strings.Replace(steps, "fleet upgrade", "fleet upgrade --yes", 1))
	require.NotRegexp(t, "FAILED (service|tls)", out)
	require.Regexp(t, `\d ok job\n\s*\d\d+ ok service\n\s*\d\d+ ok tls`, out)
	require.Equal(t, service, l.root(web, "pgrep -x busybox"), "the service has not restarted")
	want := strings.Fields(l.run("sha256sum new/forgeyard"))[0]
	for host, unit := range map[int]string{11: daemonUnit, 12: daemonUnit, 13: daemonUnit, agent: "forgeyard-agent", web: "forgeyard-keeper"} {
		_, image := l.process(host, unit)
		require.Equal(t, want, image, unit)
	}

	l.run(l.manual("upgrades", "5. Restart the keepers", "sh"))
	require.Equal(t, "up\n", l.run(secure), "the command waits until the host serves again")
	require.Equal(t, "invisible\n1\n", l.root(web, hidden))
	require.Equal(t, 5, strings.Count(l.run("forgeyard fleet plan"), "up to date"))
	l.run("forgeyard env restart shop/production --wait; forgeyard run exec -- true; forgeyard cluster doctor")
}

// The second published version of Forgeyard required the user forgeyard to own the shared folder. That
// works here because the machines are identical, so the user gets the same ID on each.
func TestFleetOfTheSecondReleaseCanBeUpgraded(t *testing.T) {
	l := newLab(t)
	l.boot(11, 12, 13, agent)
	l.copy(released.BinaryOf(t, released.Second), "/home/installer/old/forgeyard")
	for _, host := range []int{11, 12, 13, agent} {
		l.root(host, "sed -i /umask/d /etc/sudoers.d/installer; useradd --system --user-group forgeyard; install -d -o forgeyard /mnt/shared/forgeyard")
	}
	const oldScript = "PATH=$HOME/old:$PATH fleet/install.sh"
	l.run(`old/forgeyard init --host 10.0.0.11,10.0.0.12,10.0.0.13 --agent 10.0.0.21 --cas file:///mnt/shared/forgeyard \
    --postgres postgres://admin:PASSWORD@db.example.org/postgres
sed -i 's/--slots 2/--slots 5/' fleet/hosts/10.0.0.21/forgeyard-agent.service
` + oldScript + "; fleet/install.sh")
	l.run("forgeyard fleet upgrade --yes /usr/local/bin/forgeyard; forgeyard cluster activate --yes")
	require.Contains(t, l.run("forgeyard fleet plan"), "+ After=mnt-shared-forgeyard.mount")
	l.run("forgeyard fleet apply; forgeyard run exec -- true")
	require.Contains(t, l.run("forgeyard agents list"), "/5")
	require.Equal(t, 4, strings.Count(l.run("forgeyard fleet plan"), "up to date"))
}
