// This file runs the README's commands on simulated rented servers, with various firewalls, network setups and operating systems.

//go:build hosts

package hosts

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// firstCommands holds the README's getting-started commands. They are changed to use a .localhost
// domain, because the test machines have no public DNS or certificate authority.
type firstCommands struct {
	*lab
	install, initServer, ship string
}

// newRentedServer creates a test machine that is set up like a newly rented server. Forgeyard's package is copied to it, but not installed yet.
func newRentedServer(t *testing.T, packages string) firstCommands {
	t.Parallel()
	l := newEmptyLab(t, operator)
	l.rent(operator, packages)
	l.startPayments()
	l.pointDNS(serverName, operator, operator)
	l.root(operator, "systemctl stop ssh")
	l.bringPackage()
	commands := commandsOf(strings.NewReplacer(" --acme-email ops@example.org", "", "shop.example.org", "shop.localhost").Replace(l.readmeCommands()))
	return firstCommands{l, commands[0], commands[1], commands[2]}
}

// buildSite builds a web server's image with the given container runtime, and saves it as shop.tar.
func (c firstCommands) buildSite(runtime string) {
	c.root(c.shell, packTree+"\n"+runtime+` import -c 'EXPOSE 3000' -c 'STOPSIGNAL SIGKILL' \
    -c 'CMD ["/bin/busybox", "httpd", "-f", "-p", "3000", "-h", "/bin"]' /srv/tree.tar localhost/shop
`+runtime+" save -o ~installer/shop.tar localhost/shop; chown installer ~installer/shop.tar")
}

func (c firstCommands) reboot() {
	c.powerOff(c.shell)
	c.boot(c.shell)
	c.await("forgeyard host list | grep present")
}

// The server in this test is behind NAT, and its PostgreSQL has the default configuration of Red Hat's packages.
func TestOneServerWithUfwAndPodman(t *testing.T) {
	c := newRentedServer(t, ufwServer)
	c.run(c.install)
	c.buildSite("podman")
	c.root(c.shell, `sed -i 's/^10.0.0.2 server/203.0.113.2 server/; 1i 127.0.0.1 web1\n::1 web1' /etc/hosts
printf 'local all all peer\nhost all all 127.0.0.1/32 ident\nhost all all ::1/128 ident\n' >/etc/postgresql/17/main/pg_hba.conf
systemctl disable --now postgresql; systemctl stop postgresql@17-main`)
	hosts := c.root(c.shell, "cat /etc/hosts")

	t.Log("the advice about PostgreSQL works, and a server that was only started is enabled")
	c.refuses(c.initServer, "sudo systemctl enable --now postgresql")
	c.root(c.shell, "systemctl start postgresql; until pg_isready -q; do sleep .2; done")
	advice := c.refuses(c.initServer, "first in /etc/postgresql/17/main/pg_hba.conf")
	line := regexp.MustCompile(`put "(.*?)"`).FindStringSubmatch(advice)[1]
	c.run("sudo sed -i '1i " + line + "' /etc/postgresql/17/main/pg_hba.conf")
	c.runAdvice(advice)
	said := c.run(c.initServer)
	require.Contains(t, said, "systemctl enable postgresql.service")
	require.Regexp(t, `(?s)open to the world.*80,443/tcp.*7480/tcp.*7443/tcp\+udp.*7444/udp`, said)
	require.NotContains(t, said, "Docker")
	require.Contains(t, said, "  sudo ufw allow in on podman0 to 198.18.0.1 proto tcp\n  sudo ufw route allow in on podman0\n")
	require.Equal(t, hosts, c.root(c.shell, "cat /etc/hosts"))

	t.Log("ship and doctor name the rule without which the application reaches no other machine")
	said = c.run(c.ship)
	c.refuses(pays, "")
	require.Contains(t, c.doctor(), "sudo ufw route allow in on podman0")
	c.runAdvice(said)
	c.run(pays)
	c.awaitNoWarning("shop/production")

	t.Log("a reload of the firewall needs no step")
	c.run(reloadFirewall)
	// Wait for the nftables table before running env exec, whose container would create that table itself.
	c.await("sudo nft list table inet netavark")
	c.await(pays)

	t.Log("neither does a reboot after the package and what it has brought are removed")
	c.run("sudo apt-get purge forgeyard; sudo apt-get autoremove; command -v podman; command -v restic")
	c.reboot()
	c.await(pays)

	for cause, script := range map[string]string{
		"nftables drops their packets":   `nft 'add table inet own; add chain inet own forward { type filter hook forward priority 0; policy drop; }'`,
		"iptables drops their packets":   "iptables -I FORWARD -j REJECT",
		"the kernel forwards no packets": "sysctl -w net.ipv4.ip_forward=0",
	} {
		t.Log("the advice works if " + cause)
		c.root(c.shell, script)
		c.followWarning("shop/production", cause)
		c.run(pays)
	}

	t.Log("the advice works if the server has only IPv6")
	c.must(c.script("hub", "ip", "address", "add", "2001:db8:1::1/64", "dev", "br0", "nodad"))
	c.root(c.shell, "nft delete table inet own; iptables -D FORWARD -j REJECT; ip route del default\n"+
		"ip address add 2001:db8:1::2/64 dev eth0 nodad; ip route add default via 2001:db8:1::1")
	advice = c.awaitWarning("shop/production", "the entry --container-args=--network=forgeyard")
	c.run(`sed -i 's/^keeper_flags:.*/keeper_flags: [--container-args=--network=forgeyard]/' fleet/fleet.yaml`)
	c.runAdvice(advice)
	c.followWarning("shop/production", "sudo ufw route allow in on podman1")
	c.await(strings.Replace(pays, "10.0.0.1", "[2001:db8:1::1]", 1))
}

// doctor returns the findings on one line.
func (l *lab) doctor() string {
	return strings.Join(strings.Fields(l.run("forgeyard cluster doctor || true")), " ")
}

func TestWayOutBesideDocker(t *testing.T) {
	c := newRentedServer(t, dockerServer)
	c.run("sudo ufw --force disable; sudo apt-get install podman\n" + c.install)
	c.buildSite("podman")

	t.Log("Docker's policy cuts Podman's containers off, and the manual's rules outlast a reboot")
	c.root(c.shell, "systemctl stop docker; sysctl -w net.ipv4.ip_forward=0; systemctl start docker")
	said := c.run(c.initServer + c.ship)
	require.Contains(t, said, "Docker lets iptables forward only its own packets")
	c.refuses(pays, "")
	c.runAdvice(said)
	c.run(pays)
	c.run(c.manual("hosts", "Keep a rule after a reboot", "sh"))
	c.reboot()
	c.await(pays)
	c.awaitNoWarning("shop/production")

	t.Log("a Docker that was told to leave the firewall alone needs a rule too")
	c.run(`echo '{"iptables": false, "exec-opts": ["native.cgroupdriver=cgroupfs"]}' | sudo tee /etc/docker/daemon.json
echo '{name: blog/production, hosts: [env=production], listen: ":8081", rollout: {watch: 0s}}' | forgeyard env set -
forgeyard env stop shop/production --yes --wait
sed -i 's/^keeper_flags:.*/keeper_flags: [--container-runtime=docker]/' fleet/fleet.yaml; forgeyard fleet apply`)
	c.reboot()
	c.run("forgeyard ship blog/production --image shop.tar --port 3000")
	blogPays := strings.Replace(pays, "shop", "blog", 1)
	c.refuses(blogPays, "")
	c.followWarning("blog/production", "nothing masquerades their addresses")
	c.run(blogPays)
}
