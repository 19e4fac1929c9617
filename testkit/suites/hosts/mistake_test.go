// This file takes a mistake back as bad-day.md says, while a visitor orders.

//go:build hosts

package hosts

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

// customerModels begins a script for Django's shell. Django cascades by itself, and its foreign keys are deferred.
const customerModels = `import manage, random, time
from django.db import connection, models
class Model(models.Model):
    class Meta: abstract, app_label = True, "shop"
class Customer(Model): name = models.TextField(unique=True)
class Order(Model): customer = models.ForeignKey(Customer, models.CASCADE)
class Line(Model): order = models.ForeignKey(Order, models.CASCADE)
class Review(Model): customer = models.ForeignKey(Customer, models.SET_NULL, null=True)
class Session(Model): pass
`

func (d *badDay) inDjango(script string) {
	d.run("forgeyard env exec -i shop/production -- python - <<'END'\n" + customerModels + script + "\nEND")
}

// revertFirst follows the manual for the first commit that is listed, and returns its line.
func (l *lab) revertFirst(flags string) string {
	commands := strings.SplitN(strings.Replace(l.manual("bad-day", "Deleted data", "sh"), "12:00", "1h", 1), "\n", 2)
	list := l.run("COLUMNS=200 " + commands[0] + flags)
	first := regexp.MustCompile(`(?m)^(\w+/\w+) .*`).FindStringSubmatch(list)
	require.NotNil(l.t, first, list)
	l.t.Log(list, l.run(strings.Replace(commands[1], "0/4A062E8", first[1]+" --yes", 1)))
	return first[0]
}

func TestDeletedCustomerOfDjangoComesBack(t *testing.T) {
	t.Parallel()
	d := &badDay{oneServer: newOneServer(newBareLab(t, operator, serverPackages))}
	d.pack(debian(t, neighbours.DjangoPackages), neighbours.PackDjango(), djangoArchive)
	d.setUpPostgreSQL()
	d.await(logIsCurrent)
	d.inDjango(`with connection.schema_editor() as editor:
    for model in Customer, Order, Line, Review, Session: editor.create_model(model)
for n in range(5):
    customer = Customer.objects.create(name=n)
    Review.objects.create(customer=customer)
    for _ in range(13): Line.objects.create(order=Order.objects.create(customer=customer))`)
	const digest = "SELECT (SELECT sum(id * customer_id) FROM shop_order), " +
		"(SELECT sum(id * order_id) FROM shop_line), (SELECT sum(customer_id) FROM shop_review), " +
		"(SELECT count(*) FROM shop_customer)"
	before := d.sql(digest)
	d.visitors = d.startVisitorsWith(1000, orderAndRead)
	d.inDjango(`unlucky = random.randrange(40)
for n in range(40):
    Session.objects.bulk_create([Session() for _ in range(100)])
    Session.objects.all().delete()
    if n == unlucky: Customer.objects.get(name=2).delete()
    time.sleep(0.1)`)
	require.NotEqual(t, before, d.sql(digest))

	require.Contains(t, d.revertFirst(""),
		"deleted shop_customer 1, shop_line 13, shop_order 13; updated shop_review 1")
	require.Equal(t, before, d.sql(digest))
	d.visitors.awaitMore()
	placed := d.visitors.stop()
	require.Empty(t, failed(placed))
	require.Subset(t, d.orders(), acknowledged(placed))
}

func TestMistakeIsRevertedOnPatroni(t *testing.T) {
	t.Parallel()
	m := &loggedFleet{threeMachines: newThreeMachines(newBareLab(t, 11, patroniPackages))}
	m.growWithVisitor()
	m.await(logIsCurrent)
	m.query(`CREATE TABLE stock (id int PRIMARY KEY, n int, note text); CREATE TABLE parts (id int PRIMARY KEY,
		stock int REFERENCES stock ON DELETE CASCADE); INSERT INTO stock SELECT n, n FROM generate_series(1, 30) n;
		INSERT INTO parts SELECT id, id FROM stock`)
	const digest = "SELECT count(*), sum(n), count(note), (SELECT count(*) FROM parts) FROM stock"
	m.query("DELETE FROM stock WHERE id > 10; UPDATE stock SET n = 0")
	m.query("UPDATE stock SET note = 'later' WHERE id = 1")
	m.root(m.primary(), "cd /; sudo -u postgres psql -qp 5440 blog -c 'DELETE FROM posts'")
	m.movePrimary(otherThan(m.primary()))
	m.awaitStandbys()
	m.await(logIsCurrent)

	first := m.revertFirst("")
	require.Contains(t, first, "deleted parts 20, stock 20; updated stock 10")
	require.Equal(t, "30|465|1|30", m.query(digest))
	require.NotRegexp(t, `posts|file \d|environments`, m.run("forgeyard env changes db/production"))
	past := "forgeyard env exec db/production --before " + strings.Fields(first)[0] + " -- psql -Atc "
	require.Equal(t, "30|465|0|30\n", m.run(past+"'"+digest+"' 2>/dev/null"))

	m.query("TRUNCATE parts")
	require.Contains(t, m.revertFirst(" --table parts"), "truncated parts")
	require.Equal(t, "30|465|1|30", m.query(digest))
	said := m.run(`forgeyard env tunnel db/production >url & tunnel=$!; until [ -s url ]; do sleep 0.2; done
psql "$(cat url)" -Atc '` + digest + `'; ! psql "$(cat url)" -c 'DELETE FROM parts' 2>&1; kill $tunnel`)
	require.Regexp(t, `(?s)30\|465.*read-only`, said)
	m.requireRows(m.visitors.awaitMore())
}
