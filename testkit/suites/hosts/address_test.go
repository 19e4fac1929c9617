// This file is part of the three-machine test. It checks the single address through which clients
// reach the database: who can use it, when it becomes available, and its overhead.

//go:build hosts

package hosts

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

// frameworkPaths lists the Debian files needed to run Ruby with Active Record, and Python with Django.
// It includes ldconfig because psycopg, Python's PostgreSQL driver, uses it to locate libpq.
const frameworkPaths = `/usr/bin/ruby /usr/lib/ruby /usr/lib/*/ruby /usr/share/rubygems-integration \
	/usr/bin/python3 /usr/lib/python3 /usr/lib/python3.* /usr/lib/*/libpq.so.5 /usr/sbin/ldconfig /etc/ld.so.cache`

// frameworksService is a service.yaml with one task for each of two web frameworks. Each task reads
// DATABASE_URL in the same way as a newly generated project of its framework.
const frameworksService = `image: frameworks.tar
processes: {idle: {run: [sleep, infinity]}}
secrets: [DATABASE_URL]
tasks:
  rails:
    run:
      - ruby
      - -e
      - |
        require "active_record"
        ActiveRecord::Base.establish_connection
        class Order < ActiveRecord::Base; end
        Order.create!(id: 21)
  django:
    run:
      - python3
      - -c
      - |
        import dj_database_url, django
        from django.conf import settings
        settings.configure(DATABASES={"default": dj_database_url.config()}, USE_TZ=False, TIME_ZONE=None)
        django.setup()
        from django.db import models
        class Order(models.Model):
            class Meta:
                app_label, db_table = "shop", "orders"
        Order.objects.create(id=22)
`

// requireFrameworksStoreRows checks that Rails and Django can store rows using the application's database URL. They run in a separate container.
func (m *threeMachines) requireFrameworksStoreRows() {
	const finish = "ln -s usr/sbin .; find usr/lib/python3 -type d \\( -name locale -o -name static \\) -path '*/contrib/*' -prune -exec rm -r {} +"
	m.pack(debian(m.t, applicationPackages), neighbours.Pack(frameworkPaths, finish), "frameworks-tree.tar")
	m.root(outside, `cd /srv/share; podman import -q -c 'ENV PATH=/bin' frameworks-tree.tar localhost/frameworks
podman save -q -o frameworks.tar localhost/frameworks; chmod 644 frameworks.tar`)
	m.run(m.variables + "cp /srv/share/frameworks.tar .; cat >frameworks.yaml <<'E'\n" + frameworksService + `E
forgeyard host label second.example.org frameworks
echo '{name: frameworks/production, hosts: [frameworks], rollout: {watch: 0s}}' | forgeyard env set -
forgeyard secret set DATABASE_URL --env frameworks/production <<<"postgres://shop:$password@198.18.0.1:5441/shop"
forgeyard ship frameworks/production --service frameworks.yaml
for task in rails django; do forgeyard env tasks frameworks/production --run $task --wait; done
forgeyard env stop frameworks/production --yes --wait; forgeyard env delete frameworks/production --yes`)
	require.Equal(m.t, "21\n22", m.query("SELECT id FROM orders WHERE id IN (21, 22) ORDER BY id"))
}

// requireDumpHidesPassword asserts that no process has the database's password in its arguments. It checks while a lock keeps a dump running.
func (m *threeMachines) requireDumpHidesPassword() {
	m.run(m.variables + `psql "$direct" -c 'CREATE TABLE locked ()'
PGAPPNAME=locker PGPASSWORD=$password psql "${direct/:$password/}" -c 'BEGIN; LOCK locked; SELECT pg_sleep(300)' >/dev/null 2>&1 &`)
	m.await(m.variables + `psql "$direct" -Atc "SELECT 1 FROM pg_locks WHERE relation = 'locked'::regclass" | grep 1`)
	m.run("{ forgeyard env backup db/production && touch dumped; } >dump.log 2>&1 &")
	m.await(m.variables + `psql "$direct" -Atc "SELECT 1 FROM pg_locks WHERE relation = 'locked'::regclass AND NOT granted" | grep 1`)
	arguments := ""
	for _, host := range allMachines {
		arguments += m.root(host, "ps -e -ww -o args=")
	}
	require.Regexp(m.t, `(?m)^\S*pg_dump `, arguments)
	require.NotContains(m.t, arguments, m.run(m.variables+`printf %s "$password"`))
	m.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'locker'")
	m.await("cat dump.log; test -e dumped")
}

// requireProxyStartedFirst checks that a host has started HAProxy before the application, whose worker exits without a database.
func (m *threeMachines) requireProxyStartedFirst(host int) {
	const since = "systemctl show --value -p ActiveEnterTimestampMonotonic "
	m.root(host, "test $("+since+"forgeyard-haproxy) -lt $("+since+"forgeyard-keeper)")
}

// reportFirstWrite reports the time from the promotion of the current PostgreSQL primary to the first
// shop order that the application acknowledged afterwards.
func (m *threeMachines) reportFirstWrite(after string) {
	orders, promoted := m.visitors.awaitMore(), m.promotedAt()
	i := slices.IndexFunc(orders, func(o order) bool { return o.stored && o.ended.After(promoted) })
	require.GreaterOrEqual(m.t, i, 0)
	m.t.Logf("figure: after %s, the application wrote again %.1f s after the new primary accepted connections", after, orders[i].ended.Sub(promoted).Seconds())
}

// measureHop reports the median latency of a trivial query to the PostgreSQL primary, sent from a
// standby's machine. It compares a direct connection with one through HAProxy.
func (m *threeMachines) measureHop() {
	primary := m.primary()
	from := allMachines[(slices.Index(allMachines, primary)+1)%len(allMachines)]
	password := m.run(m.variables + `printf %s "$password"`)
	routes := [][2]string{
		{"directly", privateAddressOf(primary) + ":5440"}, {"through HAProxy", model.LocalAddress + ":5441"},
	}
	times := map[string][]time.Duration{}
	for range 3 { // Alternate between the two routes, so that both are measured under the same load.
		for _, route := range routes {
			log := m.root(from, fmt.Sprintf(`cd $(mktemp -d); echo 'SELECT 1' >query
PGPASSWORD=%s pgbench -n -f query -t 1000 -l postgres://shop@%s/shop >/dev/null; cut -d' ' -f3 pgbench_log.*`, password, route[1]))
			for _, field := range regexp.MustCompile(`\d+`).FindAllString(log, -1) {
				microseconds, err := strconv.Atoi(field)
				require.NoError(m.t, err)
				times[route[0]] = append(times[route[0]], time.Duration(microseconds)*time.Microsecond)
			}
		}
	}
	var medians []string
	for _, route := range routes {
		sorted := slices.Sorted(slices.Values(times[route[0]]))
		require.NotEmpty(m.t, sorted)
		medians = append(medians, fmt.Sprint(sorted[len(sorted)/2], " ", route[0]))
	}
	m.t.Logf("figure: SELECT 1 takes %s", strings.Join(medians, ", and "))
}
