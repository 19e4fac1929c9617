// This file cuts the power of a server while a visitor orders, and recovers it without any backup by hand.

//go:build hosts

package hosts

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

func TestLostServerCostsFiveSecondsOfOrders(t *testing.T) {
	s := newOneServer(newBareLab(t, operator, serverPackages))
	s.install()
	s.backUp()
	s.root(outside, s.build("second")+
		"cd /srv/share; podman save -q -o second.tar localhost/shop:ci; chmod 644 second.tar")
	s.run("cp /srv/share/second.tar shop.tar; forgeyard ship shop/production --image shop.tar")
	visitors := s.startVisitors(1000)
	placed, olderThan := s.cutPower(visitors)

	s.lab = s.at(3)
	s.boot(s.shell)
	s.bringPackage()
	s.prepare()
	s.root(outside, ": >/srv/hook")
	said := s.run("tar -xf " + savedFiles + "\n" + s.guide("When the server is lost"))
	require.NotRegexp(t, `(?i)\b(error|fail|warning|cannot|FY-)`, said)
	require.Equal(t, "second\n", s.outside.run(visit+"/up"))

	const list = "forgeyard env exec db/production -- psql -U postgres -Atc 'TABLE orders' 2>/dev/null"
	rows := strings.Fields(s.run(list))
	withUploads := strings.Fields(s.outside.run(visit + "/cgi-bin/orders"))
	t.Logf("%d orders were acknowledged; %d are back, %d with their uploads",
		len(acknowledged(placed)), len(rows), len(withUploads))
	require.Subset(t, rows, olderThan(5*time.Second))
	require.Subset(t, withUploads, olderThan(5*time.Second))

	t.Log("the chat hears only of the result")
	s.outside.awaitFor(3*time.Minute, "grep 'was restored or recovered' /srv/hook")
	s.run("forgeyard cluster doctor")
	require.Equal(t, 1, strings.Count(s.outside.run("cat /srv/hook"), `{"text"`))

	s.repairDeletion()
}

func TestLostServerCostsFiveSecondsOfSQLiteAndUploads(t *testing.T) {
	d := &badDay{oneServer: newOneServer(newBareLab(t, operator, serverPackages))}
	d.pack(debian(t, neighbours.DjangoPackages), neighbours.PackDjango(), djangoArchive)
	d.setUpSQLite()
	d.run("sudo install -m 644 shop.recovery /srv/share")
	placed, olderThan := d.cutPower(d.startVisitorsWith(1000, orderAndRead))

	d.lab = d.at(3)
	d.boot(d.shell)
	d.bringPackage()
	d.prepare()
	d.run("cp /srv/share/shop.recovery .\n" + d.guide("When the server is lost"))
	rows, uploads := d.orders(), strings.Fields(d.run("forgeyard env exec shop/production -- ls /www/uploads"))
	t.Logf("%d orders were acknowledged; %d are back", len(acknowledged(placed)), len(rows))
	require.Subset(t, rows, olderThan(5*time.Second))
	require.Subset(t, uploads, olderThan(5*time.Second))
}

// cutPower does so after half a minute of orders. It returns those, and a function that lists the ones which had been
// acknowledged for some time.
func (s *oneServer) cutPower(v visitors) (placed []order, olderThan func(time.Duration) []string) {
	for began := time.Now(); time.Since(began) < 30*time.Second; {
		v.awaitMore()
	}
	cut := time.Now()
	s.powerOff(s.shell)
	placed = v.stop()
	return placed, func(age time.Duration) (ids []string) {
		for _, o := range placed {
			if o.stored && cut.Sub(o.ended) > age {
				ids = append(ids, o.id)
			}
		}
		require.NotEmpty(s.t, ids)
		return ids
	}
}

// repairDeletion gets a deleted row back as mistakes.md says.
func (s *oneServer) repairDeletion() {
	const psql = "forgeyard env exec db/production -- psql -U postgres -Atc "
	s.run(psql + "'INSERT INTO orders VALUES (7)'")
	moment := strings.TrimSpace(s.run("sleep 1; date +%T; sleep 1")) // The manual's times have whole seconds.
	s.run(psql + "'DELETE FROM orders'; " + psql + "'INSERT INTO orders VALUES (8)'")
	s.run(strings.Replace(s.manual("mistakes", "Copy rows by hand", "sh"), "--before 0/4A062E8", "--at '"+moment+"'",
		1))
	require.Subset(s.t, strings.Fields(s.run(psql+"'TABLE orders' 2>/dev/null")), []string{"1", "7", "8"})
}
