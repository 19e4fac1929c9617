//go:build hosts

// This file adds Redis, a second application and a staging copy to three machines, and then loses the machine that
// holds their volumes. It also measures the failover of PostgreSQL.

package hosts

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

// asLabRecipe gives the files in a recipe's folder the lab's image, a short watch and no hourly backup.
func asLabRecipe(folder, image string) string {
	return fmt.Sprintf(`cp /srv/share/%[2]s.tar %[1]s
sed -i 's/^image: %[2]s:.*/image: %[2]s.tar/; s/ \* \* \* \*"/%[3]s"/' %[1]s/*.yaml
grep -q ^rollout %[1]s/environment.yaml || echo 'rollout: {watch: 2s}' >>%[1]s/environment.yaml
`, folder, image, distantHour())
}

func visitName(name string) string { return strings.Replace(visit, "shop.", name+".", 1) }

// growBehindBalancer returns three machines that serve the shop through the balancer.
func growBehindBalancer(t testing.TB) *threeMachines {
	m := newThreeMachines(newBareLab(t, 11, patroniPackages))
	m.installServer()
	m.grow()
	m.balance(allMachines...)
	m.pointDomainsAtBalancer()
	m.outside.await(visit + "/up")
	return m
}

func TestThreeMachinesActAsOne(t *testing.T) {
	t.Parallel()
	m := growBehindBalancer(t)
	m.root(outside, "sed -i 's/ blog.example.org/& staging.example.org/' /etc/hosts")
	m.root(m.shell, "echo "+addressOf(outside)+" blog.example.org staging.example.org >>/etc/hosts")
	m.addRedis()
	m.addBlog()
	m.run("forgeyard recipe staging shop/staging --from production.yaml --domain staging.example.org\n" +
		"echo MAIL_KEY=for-tests >staging/secrets/shop-staging.env; staging/refill.sh")
	m.requireEveryNameOnEveryMachine()

	t.Log("the machine with Redis and the blog is lost")
	for _, name := range []string{"redis", "blog"} {
		m.run("forgeyard env status " + name + "/production | grep '^ *home' | grep -F " + machineNames[12] +
			" || forgeyard env move " + name + "/production --yes --to " + machineNames[12])
	}
	m.run(`forgeyard env exec blog/production -- sh -c 'echo picture >/www/uploads/first'
forgeyard env exec redis/production -- redis-cli -s /data/redis.sock set job waiting
for name in redis blog; do forgeyard env backup $name/production; done`)
	m.root(outside, ": >/srv/hook")
	m.destroy(12)
	m.outside.awaitFor(3*time.Minute, "sed 's/\u2060//g' /srv/hook | grep 'fleet replace'")
	m.prepareMachine(12)
	said := m.run(m.replacement(12))
	require.Regexp(t, `(?s)blog/production\s+was\s+restored.*old`, said)
	m.outside.await(visitName("blog") + "/uploads/first | grep -x picture")
	m.run("forgeyard env exec redis/production -- redis-cli -s /data/redis.sock get job | grep -x waiting")
	m.requireServing("first", allMachines...)
	m.outside.awaitFor(5*time.Minute, "grep 🟢 /srv/hook")
	chat := m.root(outside, "cat /srv/hook")
	require.LessOrEqual(t, len(regexp.MustCompile("🔴|🟡|🟢").FindAllString(chat, -1)), 4, chat)
}

func (m *threeMachines) addRedis() {
	m.pack(debian(m.t, "busybox redis-server"), neighbours.PackRedis(), "redis-tree.tar")
	m.root(outside, `cd /srv/share; podman import -q -c 'ENV PATH=/bin' redis-tree.tar localhost/redis
podman save -q -o redis.tar localhost/redis; chmod 644 *.tar`)
	commands := commandsOf(m.inLab.Replace(m.manual("first-month", "Add Redis and a worker", "sh")))
	m.run(commands[0] + asLabRecipe("redis", "redis") + commands[1])
	m.requireServing("first", allMachines...)
	m.awaitNoWarning("shop/production")
}

// addBlog uses only the commands that the guide for one server has for an application with uploads and a database.
func (m *threeMachines) addBlog() {
	m.run(m.inLab.Replace(`mkdir blog; cp /srv/share/first.tar blog/blog.tar
(cd blog; forgeyard ship blog/production --image blog.tar --domain blog.example.org)
forgeyard recipe postgres blogdb/production --app blog/production --dir blog/postgres \
    --backups s3:https://s3.example.org/backups/blogdb
`) + asLabRecipe("blog/postgres", "postgres") + m.inLab.Replace(`blog/postgres/install.sh backup.env
forgeyard recipe app blog/production --dir blog --domain blog.example.org --port 3000 --health /up \
    --database blogdb/production --volume uploads=/www/uploads --backups s3:https://s3.example.org/backups/blog
(cd blog; forgeyard ship blog/production --settings production.yaml)
forgeyard env backup blog/production --init --secrets backup.env`))
	require.Contains(m.t, m.run("forgeyard env exec blogdb/production -- psql -Atc 'SELECT current_user'"), "blog")
	require.Contains(m.t, m.query("SELECT datname FROM pg_database"), "blog")
	m.await(`forgeyard env exec blog/production -- sh -c 'psql "$DATABASE_URL" -c "SELECT pg_sleep(3)"'
forgeyard env logs blogdb/production | grep 'slow query.*pg_sleep'`)
}

// requireEveryNameOnEveryMachine accepts any status, because the staging copy asks for a password.
func (m *threeMachines) requireEveryNameOnEveryMachine() {
	const visitor = "192.0.2.7"
	names := map[string]string{"shop": "shop/production", "blog": "blog/production", "staging": "shop/staging"}
	for name, environment := range names {
		ask := strings.Replace(visitName(name), "-sSf", "-sS", 1)
		m.outside.awaitFor(3*time.Minute, ask+"/up")
		for _, host := range allMachines {
			m.outside.run(fmt.Sprintf("%s/through-%d --haproxy-clientip %s --resolve %s.example.org:443:%s",
				ask, host, visitor, name, addressOf(host)))
			m.await(fmt.Sprintf("forgeyard env logs %s --requests | grep /through-%d | grep -F %s",
				environment, host, visitor))
		}
	}
}

// BenchmarkPowerCutOfThePrimary reports the longest time without a stored order, over five power cuts.
func BenchmarkPowerCutOfThePrimary(b *testing.B) {
	m := growBehindBalancer(b)
	m.handOver()
	m.visitors = m.startVisitors(1000)
	m.visitors.overlap()
	var gaps []time.Duration
	for range 5 {
		primary := m.primary()
		survivor := allMachines[(slices.Index(allMachines, primary)+1)%len(allMachines)]
		m.visitors.sendTo(survivor) // The balancer's own delay is not PostgreSQL's.
		first := len(m.visitors.awaitMore()) - 1
		m.powerOff(primary)
		m.outside.awaitFor(3*time.Minute, m.variables+`psql "$direct" -c SELECT`)
		gaps = append(gaps, longestGap(m.visitors.awaitMore()[first:]))
		m.boot(primary)
		m.requireBack("first")
	}
	m.requireRows(m.visitors.stop())
	b.Log("writes have failed for", gaps)
	b.ReportMetric(slices.Max(gaps).Seconds(), "worst-s")
}

func longestGap(orders []order) (longest time.Duration) {
	orders = slices.DeleteFunc(slices.Clone(orders), func(o order) bool { return !o.stored })
	slices.SortFunc(orders, func(a, b order) int { return a.ended.Compare(b.ended) })
	for i := 1; i < len(orders); i++ {
		longest = max(longest, orders[i].ended.Sub(orders[i-1].ended))
	}
	return longest
}

// BenchmarkHourUnderLoad counts the failovers while pgbench writes for an hour. Each begins a new timeline.
// FORGEYARD_LOAD_RATE limits the transactions a second.
func BenchmarkHourUnderLoad(b *testing.B) {
	m := growBehindBalancer(b)
	timeline := func() (n float64) {
		query := m.asAdmin("SELECT timeline_id FROM pg_control_checkpoint()")
		_, err := fmt.Sscan(m.run(m.asAdmin("CHECKPOINT")+"; "+query), &n)
		require.NoError(b, err)
		return n
	}
	load := "pgbench -c 8 -T 3600"
	if rate := os.Getenv("FORGEYARD_LOAD_RATE"); rate != "" {
		load += " -R " + rate
	}
	before := timeline()
	m.run(m.variables + `pgbench -q -i -s 10 "$direct"
(` + load + ` "$direct"; touch loaded) >pgbench.log 2>&1 &`)
	for range 7 { // The lab stops a script after 15 minutes.
		m.run("while ((SECONDS < 600)) && test ! -e loaded; do sleep 5; done")
	}
	m.run("test -e loaded")
	b.Log(m.run("cat pgbench.log"))
	b.ReportMetric(timeline()-before, "failovers")
}
