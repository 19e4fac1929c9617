// This file lives through one bad day with Debian's Django, which is set up as the guides say.

//go:build hosts

package hosts

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

const (
	djangoArchive = "/srv/share/django.tar"
	shipImage     = "forgeyard ship shop/production --image shop.tar"
	// harm is a migration that passes, and destroys what every order was about.
	harm = "UPDATE shop_purchase SET reference = 'garbage'"

	orderFromDjango = `case $(curl -sS -m 8 --cacert /srv/share/visitors.crt --resolve shop.example.org:443:10.0.0.$1 \
      https://shop.example.org/cgi-bin/order?$n) in
    stored*) outcome=stored ;; *'Down for maintenance'*) outcome=closed ;; esac`
)

// badDay is a server that runs Django, with a visitor who keeps ordering.
type badDay struct {
	*oneServer
	visitors visitors
}

func TestOneBadDay(t *testing.T) {
	t.Parallel()
	d := &badDay{oneServer: newOneServer(newBareLab(t, operator, serverPackages))}
	d.install()
	d.shipDjango()
	d.backUp()
	d.visitors = d.startVisitorsWith(1000, orderFromDjango)

	t.Log("a migration that has gone live is undone")
	saved := acknowledged(d.visitors.awaitMore())
	d.buildDjango("harmful", harm)
	d.run(shipImage)
	d.undo(d.manual("bad-day", "A bad migration", "sh"), saved)

	t.Log("a migration that has failed halfway is undone")
	saved = d.orders()
	d.buildDjango("halfway", harm, "SELECT missing FROM shop_purchase")
	d.refuses(shipImage, "forgeyard env undo shop/production")
	d.undo(d.manual("bad-day", "A bad migration", "sh"), saved)
}

func (d *badDay) buildDjango(version string, statements ...string) {
	d.root(outside, neighbours.BuildDjango(djangoArchive, version, statements...)+
		"cd /srv/share; rm shop.tar; podman save -q -o shop.tar localhost/shop:ci; chmod 644 shop.tar")
	d.run("cp /srv/share/shop.tar .")
}

// shipDjango adds what the table of server.md asks for, and ships the first version.
func (d *badDay) shipDjango() {
	d.pack(debian(d.t, neighbours.DjangoPackages), neighbours.PackDjango(), djangoArchive)
	d.buildDjango("sound")
	d.run("forgeyard env var set shop/production ALLOWED_HOSTS=shop.example.org --wait-for-watch\n" +
		"echo 'before: python manage.py migrate' >>service.yaml\n" + shipImage)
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
	refused := failed(d.visitors.awaitMore()[first:])
	require.NotEmpty(d.t, refused, "no visitor has seen the maintenance page")
	require.Empty(d.t, slices.DeleteFunc(refused, func(o order) bool { return o.closed }))
	return said
}
