// This file grows a server with Django onto two empty machines, lives through a bad day there, replaces one of
// the three, and loses all.

//go:build hosts

package hosts

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

// grownDay is a bad day on three machines.
type grownDay struct {
	*threeMachines
	day *badDay
}

func TestOneBadDayOnThreeMachines(t *testing.T) {
	t.Parallel()
	m := newThreeMachines(newBareLab(t, 11, patroniPackages))
	g := grownDay{m, &badDay{oneServer: m.oneServer, database: "db/production"}}
	g.pack(debian(t, neighbours.DjangoPackages), neighbours.PackDjango(), djangoArchive)
	g.install()
	g.day.buildDjango("sound")
	g.run(addDjangoSettings + shipImage)
	g.backUp()
	g.day.visitors = g.startVisitorsWith(1000, orderAndRead)

	g.refuseWrongMachines()
	g.giveUp()
	g.growDespiteKills()
	g.replicateDespiteAKill()

	g.undoWithoutOneMachine()
	g.day.shipFix()
	g.replace()
	g.day.drillAndCopy(g.undoAnotherHarm())
	g.day.visitors.stop()
	g.loseAll()
	g.loseAllAndRentOne()
}

func (g grownDay) refuseWrongMachines() {
	g.t.Log("wrong machines are refused with their causes, before anything has changed")
	g.rentMachine(12, emptyMachine)
	g.rentMachine(13, emptyMachine)
	g.attach(12, privateAddressOf(12))
	grow := g.commands("Grow the fleet")
	g.root(12, "sed -i.own 's/^VERSION_ID=.*/VERSION_ID=12/' /usr/lib/os-release")
	said := g.refuses(grow, "FY-FLEET-014")
	require.Regexp(g.t, `second.example.org: it has Debian.*needs Debian 13`, said)
	require.Contains(g.t, said, "third.example.org: it has no address in the private network "+privateNetwork)
	g.root(12, "mv /usr/lib/os-release{.own,}")
	g.attach(13, privateAddressOf(13))
	g.refuses(strings.Replace(grow, "s3://store", "s3://typo", 1), "create the bucket")

	g.t.Logf("figure: %d firewall rules", g.addPrintedRules(grow))
	g.root(13, "iptables -I INPUT -p tcp --dport 2380 -j DROP")
	g.root(11, "iptables -I INPUT -p udp --dport 7443 ! -i lo -j DROP")
	said = g.refuses(grow, "does not reach the ports TCP 2380")
	require.Contains(g.t, said, "does not reach its ports UDP 7443")
	g.root(13, "iptables -D INPUT 1")
	g.root(11, "iptables -D INPUT 1")
	require.NotContains(g.t, g.run(strings.TrimSpace(grow)+" --dry-run"), "could not be checked")
	g.run("test ! -e fleet/growth; ssh second.example.org '! command -v podman'")
}

// killWhen runs a command, and kills it as soon as a condition holds. Its output is in the file log.
func (l *lab) killWhen(command, condition string) {
	l.t.Helper()
	l.run(fmt.Sprintf(`%s >log 2>&1 &
until %s; do kill -0 $! || { cat log; exit 1; }; sleep .1; done; kill -9 $!; cat log`,
		strings.TrimSpace(command), condition))
}

// killAt runs a command, and kills it soon after it has printed some words.
func (l *lab) killAt(command, words string) {
	l.t.Helper()
	l.killWhen(command, "grep -qF '"+words+"' log && sleep .5")
}

func (g grownDay) giveUp() {
	g.t.Log("a growth that is given up leaves the server as it was")
	const state = "cat fleet/fleet.yaml fleet/settings.ron fleet/postgres/* | sha256sum; forgeyard env list -o name"
	before := g.run(state)
	g.killWhen(g.commands("Grow the fleet"), "! systemctl -q is-active forgeyard")
	g.run("forgeyard fleet grow --cancel")
	require.Equal(g.t, before, g.run(state))
	g.run("forgeyard fleet backup; forgeyard fleet plan | grep 'up to date'; systemctl is-enabled forgeyard")
	for _, host := range allMachines {
		g.root(host, "test ! -e /var/lib/postgresql/forgeyard; ! pgrep 'etcd|patroni|haproxy'")
	}
}

func (g grownDay) growDespiteKills() {
	g.t.Log("a growth that is killed again and again fails no request")
	g.root(outside, ": >/srv/hook")
	grow := g.commands("Grow the fleet")
	for _, words := range []string{"starting etcd", "stopping the daemon", "second.example.org: installing"} {
		g.killAt(grow, words)
	}
	said := g.run(grow)
	require.NotContains(g.t, said, "lost")
	require.Contains(g.t, said, "forgeyard env replicate db/production")
	require.Empty(g.t, failed(g.day.visitors.awaitMore()))
	g.outside.run("! grep . /srv/hook")
	// Delete the old data, so that the new hosts must get the application's release from the bucket.
	g.root(11, "cd /; runuser -u postgres -- dropdb forgeyard; rm -r /var/lib/forgeyard-store")
	g.run("forgeyard cluster doctor")
}

func (g grownDay) replicateDespiteAKill() {
	replicate := g.commands("Move the application's database")
	g.killWhen(replicate, "curl -sk https://shop.example.org | grep -q 'Down for maintenance'")
	g.run(replicate)
	g.requireServing("sound", allMachines...)
	orders := g.day.visitors.awaitMore()
	require.Subset(g.t, g.day.orders(), acknowledged(orders))
	require.NotEmpty(g.t, failed(orders), "no visitor has seen the maintenance page")
	// The site may open between a visitor's order and her next request.
	require.Empty(g.t, slices.DeleteFunc(failed(orders), func(o order) bool { return o.closed || o.readOnly }))
	g.run("forgeyard gc run; forgeyard ship shop/production --settings production.yaml")
	g.requireServing("sound", allMachines...)
}

func (g grownDay) undoWithoutOneMachine() {
	g.t.Log("a migration is undone while a machine is off")
	g.movePrimary(12)
	g.awaitStandbys()
	saved := acknowledged(g.day.visitors.awaitMore())
	g.day.buildDjango("harmful", harm)
	g.run(shipImage)
	highest := g.day.placeOrder("discarded")
	g.destroy(13)
	g.await("forgeyard host list | grep third.example.org | grep absent")
	g.day.undo(g.manual("bad-day", "A bad migration", "sh"), saved)
	require.Greater(g.t, g.day.placeOrder("next"), highest)
	g.run("forgeyard env backup db/production; forgeyard fleet backup")
}

func (g grownDay) replace() {
	g.t.Log("an empty machine with another private address replaces the lost one")
	g.rentMachine(13, emptyMachine)
	g.attach(13, privateAddressOf(113))
	replace := g.replacement(13)
	first := len(g.day.visitors.orders())
	g.addPrintedRules(replace)
	g.killAt(replace, "joining etcd")
	g.killAt(replace, ": restarting")
	g.run(replace)
	require.Equal(g.t, "fixed\n", g.outside.run(visitAt(13)))
	g.awaitStandbys()
	g.t.Logf("figure: %d orders failed during the replacement", len(failed(g.day.visitors.awaitMore()[first:])))
	g.awaitFor(3*time.Minute, "forgeyard cluster doctor")
}

// undoAnotherHarm returns the snapshot of the data that its undo has discarded.
func (g grownDay) undoAnotherHarm() (discarded string) {
	g.t.Log("a migration that has failed halfway is undone, with the successor as the primary")
	g.root(13, patronictl+"switchover --force --candidate "+privateAddressOf(113))
	g.awaitStandbys()
	g.day.visitors.awaitMore()
	saved := g.day.orders()
	g.day.buildDjango("halfway", "CREATE TABLE shop_coupon (code text)", harm, "SELECT missing FROM shop_purchase")
	g.refuses(shipImage, "forgeyard env undo shop/production")
	g.day.placeOrder("lost")
	said := g.run("forgeyard env undo shop/production --yes 2>&1")
	require.Equal(g.t, "fixed\n", g.outside.run(visit+"/up"))
	require.Subset(g.t, g.day.orders(), saved)
	require.NotContains(g.t, g.day.orders(), "lost")
	return regexp.MustCompile(`in\s+its\s+snapshot\s+([\w.-]+)`).FindStringSubmatch(said)[1]
}

// recoverOnto loses all machines, and follows the guide on empty ones with nothing but the recovery file.
func (g grownDay) recoverOnto(hosts []int, flags string) {
	g.run("forgeyard fleet backup; sudo install -m 644 shop.recovery /srv/share")
	for _, host := range allMachines {
		g.destroy(host)
	}
	for _, host := range hosts {
		g.rentMachine(host, emptyMachine)
		g.attach(host, privateAddressOf(host))
	}
	g.bringPackage()
	commands := commandsOf(g.commands("When all machines are lost"))
	g.run("cp /srv/share/shop.recovery .\n" + commands[0])
	restore := strings.TrimSpace(commands[1]) + flags
	g.addPrintedRules(restore)
	g.killAt(restore, "loading the database")
	g.run(restore)
	g.requireServing("fixed", hosts...)
	require.Subset(g.t, g.day.orders(), g.saved)
	require.NotContains(g.t, g.day.orders(), "garbage")
	g.day.placeOrder(fmt.Sprint("recovered-", len(hosts)))
	g.run("forgeyard env backup db/production")
	g.saved = g.day.orders()
}

func (g grownDay) loseAll() {
	g.t.Log("all three are lost")
	g.recoverOnto(allMachines, "")
	g.awaitStandbys()
	g.awaitFor(3*time.Minute, "forgeyard cluster doctor")
}

func (g grownDay) loseAllAndRentOne() {
	g.t.Log("they are lost again, one machine takes their place, and the fleet grows again")
	g.recoverOnto(allMachines[:1], " --replace second.example.org= --replace third.example.org=")
	g.prepareMachine(12)
	g.prepareMachine(13)
	g.addPrintedRules(g.commands("Grow the fleet"))
	g.follow("Grow the fleet")
	g.requireServing("fixed", allMachines...)
	g.awaitStandbys()
	require.Subset(g.t, g.day.orders(), g.saved)
}
