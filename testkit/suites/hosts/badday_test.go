// This file lives through one bad day with Debian's Django, which is set up as the guides say.

//go:build hosts

package hosts

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

const (
	djangoArchive = "/srv/share/django.tar"
	shipImage     = "forgeyard ship shop/production --image shop.tar"
	// addDjangoSettings adds what the table of server.md asks for.
	addDjangoSettings = "forgeyard env var set shop/production ALLOWED_HOSTS=shop.example.org --wait-for-watch\n" +
		"echo 'before: python manage.py migrate' >>service.yaml\n"
	// harm is a migration that passes, and destroys what every order was about.
	harm = "UPDATE shop_purchase SET reference = 'garbage'"
)

// badDay is a server that runs Django, with a visitor who keeps ordering.
type badDay struct {
	*oneServer
	visitors visitors
	database string         // the environment that holds the orders
	managed  *managedServer // nil unless that is a database elsewhere
}

func TestOneBadDay(t *testing.T) {
	for name, setUp := range map[string]func(*badDay){
		"PostgreSQL": (*badDay).setUpPostgreSQL,
		"SQLite":     (*badDay).setUpSQLite,
		"Elsewhere":  (*badDay).setUpElsewhere,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := &badDay{oneServer: newOneServer(newBareLab(t, operator, serverPackages))}
			d.pack(debian(t, neighbours.DjangoPackages), neighbours.PackDjango(), djangoArchive)
			setUp(d)
			d.visitors = d.startVisitorsWith(1000, orderAndRead)
			discarded := d.undoHarm()
			d.shipFix()
			d.drillAndCopy(discarded)
			d.loseServer()
		})
	}
}

func (d *badDay) setUpPostgreSQL() {
	d.database = "db/production"
	d.install()
	d.buildDjango("sound")
	d.run(addDjangoSettings + shipImage)
	d.backUp()
	d.sql("ALTER SYSTEM SET max_connections = 150")
	d.run("forgeyard env restart db/production --wait")
}

// setUpSQLite follows the section "With SQLite" of server.md.
func (d *badDay) setUpSQLite() {
	d.database = "shop/production"
	d.deployWithoutDatabase(func() {
		d.buildDjango("sound")
		d.run(addDjangoSettings)
	})
	d.run(d.guide("Back up"))
}

// setUpElsewhere follows external-database.md for an application that already runs on a managed server.
func (d *badDay) setUpElsewhere() {
	d.database, d.managed = externalDatabase, d.startManaged(provider)
	d.sql("ALTER DATABASE shop SET work_mem = 7168")
	d.deployWithoutDatabase(func() {
		d.buildDjango("sound")
		d.run(addDjangoSettings + d.managed.storeURL())
	})
	d.addExternalDatabase(d.managed)
	d.run(d.guide("Back up"))
}

func (d *badDay) hasPostgreSQL() bool { return d.database != "shop/production" }

// requireSetting checks a setting that the set-up has made, and that no row of a dump holds.
func (d *badDay) requireSetting() {
	if d.managed != nil {
		require.Equal(d.t, "7MB", d.sql("SHOW work_mem"))
		return
	}
	require.Equal(d.t, "150", d.sql("SHOW max_connections"))
}

func (d *badDay) sql(statement string) string {
	if d.managed != nil {
		return strings.TrimSpace(d.run(d.managed.psql() + "-Atc '" + statement + "'"))
	}
	psql := "forgeyard env exec " + d.database + " -- psql -U postgres -Atc "
	return strings.TrimSpace(d.run(psql + "'" + statement + "' 2>/dev/null"))
}

// undoHarm undoes two migrations, and returns the snapshot of the data that the second undo has discarded.
func (d *badDay) undoHarm() (discarded string) {
	d.t.Log("a migration that has gone live is undone")
	saved := acknowledged(d.visitors.awaitMore())
	d.buildDjango("harmful", harm)
	d.run(shipImage)
	d.failToPrepare()
	highest := d.placeOrder("discarded")
	d.undo(d.manual("bad-day", "A bad migration", "sh"), saved)
	if d.hasPostgreSQL() {
		const reusedSQL = "SELECT count(*) FROM shop_purchase WHERE id = %d"
		require.Equal(d.t, "0", d.sql(fmt.Sprintf(reusedSQL, highest)))
		require.Greater(d.t, d.placeOrder("next"), highest)
		d.requireSetting()
	}

	d.t.Log("a migration that has failed halfway is undone")
	saved = d.orders()
	d.buildDjango("halfway", harm, "SELECT missing FROM shop_purchase")
	d.refuses(shipImage, "forgeyard env undo shop/production")
	d.placeOrder("lost")
	said := d.undo(d.manual("first-month", "Undo the migration", "sh"), saved)
	require.NotContains(d.t, d.orders(), "lost")
	return regexp.MustCompile(`in its snapshot ([\w.-]+)`).FindStringSubmatch(said)[1]
}

// failToPrepare runs an undo whose snapshot cannot be read, and checks that orders work again.
func (d *badDay) failToPrepare() {
	secret := regexp.MustCompile(`\w*RESTIC_PASSWORD`).FindString(d.run("forgeyard env settings " + d.database))
	store := " | forgeyard secret set " + secret + " --backup-keys --env " + d.database + "\n"
	d.run("echo wrong" + store)
	first := len(d.visitors.orders())
	d.refuses("forgeyard env undo shop/production --yes", "nothing was changed")
	for _, o := range d.visitors.awaitMore()[first:] {
		require.True(d.t, o.stored || o.readOnly, o)
	}
	d.run("sed -n 's/^RESTIC_PASSWORD=//p' backup.env" + store)
}

// placeOrder returns the number that the database has given to a new order.
func (d *badDay) placeOrder(reference string) (number int) {
	_, err := fmt.Sscanf(d.outside.run(visit+"/cgi-bin/order?"+reference), "stored %d", &number)
	require.NoError(d.t, err)
	return number
}

func (d *badDay) shipFix() {
	d.t.Log("the harmful image does not return, and its fix goes live")
	d.refuses("forgeyard ship shop/production", "FY-REL-017")
	saved := d.orders()
	d.buildDjango("fixed", "CREATE TABLE shop_coupon (code text)")
	d.run(shipImage)
	require.Equal(d.t, "fixed\n", d.outside.run(visit+"/up"))
	require.Subset(d.t, d.orders(), saved)
}

// drillAndCopy proves the newest backups, and reads them and a snapshot of discarded data in a staging copy.
func (d *badDay) drillAndCopy(discarded string) {
	d.saved = d.orders()
	if !d.withoutVolume {
		d.run("forgeyard env backup shop/production")
	}
	d.run("forgeyard env backup " + d.database)
	require.Contains(d.t, d.run("forgeyard env backup "+d.database+" --drill"), "has passed")

	for _, host := range []int{d.shell, outside} {
		d.root(host, "sed -i 's/ shop.example.org/& staging.example.org/' /etc/hosts")
	}
	commands := commandsOf(d.manual("staging", "A private copy of production", "sh"))
	d.run(commands[0] + `sed -i '/^env:/d' staging/shop-staging.yaml
echo 'env: {ALLOWED_HOSTS: staging.example.org}' >>staging/shop-staging.yaml
` + commands[1])
	const copied = `curl -fsS --cacert /srv/share/visitors.crt https://staging.example.org/cgi-bin/orders \
    -u "tester:$(cat staging/secrets/shop-staging.password)"`
	d.await(copied)
	require.Subset(d.t, strings.Fields(d.run(copied)), d.saved)

	d.t.Log("a discarded order can be read in the copy, as bad-day.md says")
	duplicate := strings.Replace(d.database, "production", "staging", 1)
	d.run(fmt.Sprintf("forgeyard env restore %s %s --from %s --yes", duplicate, discarded, d.database))
	d.await(copied + " | grep -x lost")
	d.run("staging/remove.sh")
}

// loseServer recovers the site on a new server, which gets the newest data and not the discarded one.
func (d *badDay) loseServer() {
	d.run("forgeyard fleet backup; sudo install -m 644 shop.recovery /srv/share")
	d.visitors.stop()
	d.powerOff(d.shell)
	d.lab = d.at(d.shell + 1)
	d.boot(d.shell)
	d.bringPackage()
	d.prepare()
	d.run("cp /srv/share/shop.recovery .")
	if d.managed != nil {
		d.recoverOntoNewProvider()
	} else {
		d.run(d.guide("When the server is lost"))
	}
	require.Equal(d.t, "fixed\n", d.outside.run(visit+"/up"))
	require.Subset(d.t, d.orders(), d.saved)
	require.NotContains(d.t, d.orders(), "garbage")
	if d.hasPostgreSQL() {
		d.requireSetting()
	}
}

// recoverOntoNewProvider follows external-database.md after the managed server was lost too. Its successor is empty,
// and has another address.
func (d *badDay) recoverOntoNewProvider() {
	d.managed.requireNeighbourUntouched()
	d.powerOff(d.managed.host)
	d.managed = d.startManaged(provider + 1)
	recovery := commandsOf(d.guide("When the server is lost"))
	d.run(recovery[0])
	d.refuses(recovery[1], "forgeyard secret set DATABASE_URL --env "+externalDatabase)
	for _, command := range commandsOf(d.manual("external-database", "Recover onto a new server", "sh")) {
		d.run("echo '" + d.managed.url() + "' | " + command)
	}
	d.run(recovery[1])
	d.run("forgeyard env backup " + externalDatabase)
	d.managed.requireNeighbourUntouched()
}

func (d *badDay) buildDjango(version string, statements ...string) {
	d.root(outside, neighbours.BuildDjango(djangoArchive, version, statements...)+
		"cd /srv/share; rm shop.tar; podman save -q -o shop.tar localhost/shop:ci; chmod 644 shop.tar")
	d.run("cp /srv/share/shop.tar .")
}

func (d *badDay) orders() []string { return strings.Fields(d.outside.run(visit + "/cgi-bin/orders")) }

// undo runs a command that undoes a migration, and checks that visitors get the first version with the saved orders.
func (d *badDay) undo(command string, saved []string) (said string) {
	require.Contains(d.t, d.orders(), "garbage")
	first := len(d.visitors.orders())
	said = d.run(answering(command, "y"))
	require.Equal(d.t, "sound\n", d.outside.run(visit+"/up"))
	require.NotContains(d.t, d.orders(), "garbage")
	require.Subset(d.t, d.orders(), saved)
	during := d.visitors.awaitMore()[first:]
	refused := failed(during)
	require.True(d.t, slices.ContainsFunc(refused, func(o order) bool { return o.closed }), "the site has not closed")
	require.True(d.t, refused[0].readOnly, "no page was shown while the undo prepared")
	require.Empty(d.t, slices.DeleteFunc(slices.Clone(refused), func(o order) bool { return o.closed || o.readOnly }))
	afterChecks := during[slices.Index(during, refused[0]):]
	require.Subset(d.t, d.orders(), acknowledged(afterChecks))
	return said
}
