//go:build e2e

// This file moves the recipe's PostgreSQL to a real server that stands for a managed one, while visitors write.

package services

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

const (
	adminPassword = "only-for-the-admin"
	// replicateCommand keeps the administrator's URL out of the process list.
	replicateCommand = "FORGEYARD_INIT_POSTGRES=postgres://admin:" + adminPassword + "@" + model.LocalAddress +
		":25060/postgres forgeyard env replicate db/production --authority ca.pem"
	// orderingShop stores an order for each request, and answers with its number. It keeps the default drain,
	// because a stop fails each request that takes longer than that.
	orderingShop = `image: postgres/image.tar
secrets: [DATABASE_URL]
health: {steady: 100ms}
run: |
  mkdir -p /tmp/cgi-bin; echo $FORGEYARD_VERSION >/tmp/index.html
  cat >/tmp/cgi-bin/order <<'END'
  #!/bin/sh
  id=$(psql "$DATABASE_URL" -Atqc "INSERT INTO orders (item) VALUES ('tea') RETURNING id") || id=failed
  printf 'Content-Type: text/plain\r\n\r\n%s' "$id"
  END
  chmod +x /tmp/cgi-bin/order; trap exit TERM; httpd -f -p $PORT -h /tmp & wait
`
)

// newReplicatingTeam runs the recipe's PostgreSQL on the first host. The other hosts have no labels.
func newReplicatingTeam(t testing.TB, rt *runtimes.Runtime, hosts int) *externalTeam {
	m := newManagedTeam(t, rt, hosts)
	m.admin("postgres", "CREATE ROLE admin LOGIN CREATEROLE CREATEDB PASSWORD '"+adminPassword+"'")
	for _, h := range m.Hosts()[1:] {
		m.run("host", "label", h.Name, "env-")
	}
	extension, _ := filepath.Glob("/usr/lib/postgresql/*/lib/pg_buffercache.so")
	m.sh("forgeyard recipe postgres db/production --app shop/production --backups " + m.bucket + "/db\n" +
		"cp " + postgresImage(t, rt, extension[0]) + " postgres/image.tar\n" +
		`sed -i -E "s/^image: .*/image: image.tar/; s/cron: .*/` + distantCron() + `/; s/drill: true/drill: false/" postgres/*.yaml
		echo 'rollout: {watch: 0s}' >>postgres/environment.yaml
		postgres/install.sh backup.env`)
	m.write("production.yaml", "name: shop/production\nhosts: [env=production]\ndomains: [shop.localhost]\n"+
		"tls: none\nuses: {db: db/production}\nrollout: {watch: 0s, backup_first: [db/production]}\n")
	return m
}

func (m *externalTeam) shipOrderingShop(version, migration string) {
	m.write("service.yaml", orderingShop+`before: psql $DATABASE_URL -c "`+migration+`"`)
	m.sh("forgeyard ship shop/production --settings production.yaml --commit none --version " + version)
}

// shipProcess ships a service without an image.
func (m *externalTeam) shipProcess(project, setting, service string) {
	m.write(project+".yaml", "name: "+project+"/production\nhosts: [env=production]\nrollout: {watch: 0s}\n"+setting)
	m.write("service.yaml", service+"\nhealth: {steady: 100ms}\ndrain: 1s")
	m.sh("forgeyard ship " + project + "/production --settings " + project + ".yaml --commit none --version 1")
}

func (m *externalTeam) onOldServer(statements string) string {
	m.t.Helper()
	m.write("statements", statements)
	return strings.TrimSpace(m.sh("forgeyard env exec db/production -i -- " +
		"psql -XAtq -v ON_ERROR_STOP=1 -U postgres <statements"))
}

func (m *externalTeam) orderURL(host int) string {
	return "http://" + m.Hosts()[host].Address.String() + "/cgi-bin/order"
}

// visits is what a visitor has seen.
type visits struct {
	orders, others []string
	closed         time.Duration // the longest time between two orders
	pages          int           // how often the maintenance page was shown
}

// keepOrdering places orders at the first host until the returned function is called.
func (m *externalTeam) keepOrdering() (stop func() visits) {
	ctx, cancel := context.WithCancel(m.t.Context())
	var seen visits
	var ordering sync.WaitGroup
	ordering.Go(func() {
		visitor := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
		for last := time.Now(); ctx.Err() == nil; <-time.After(100 * time.Millisecond) {
			request, _ := http.NewRequest(http.MethodGet, m.orderURL(0), nil) // The URL is valid.
			request.Host = "shop.localhost"
			answer, err := visitor.Do(request)
			if err != nil {
				seen.others = append(seen.others, err.Error())
				continue
			}
			body, _ := io.ReadAll(answer.Body) // A part of a body counts as another answer.
			_ = answer.Body.Close()
			switch text := string(body); {
			case answer.StatusCode == http.StatusOK && text != "" && strings.Trim(text, "0123456789") == "":
				seen.orders, seen.closed = append(seen.orders, text), max(seen.closed, time.Since(last))
				last = time.Now()
			case answer.StatusCode == http.StatusServiceUnavailable && strings.Contains(text, "maintenance"):
				seen.pages++
			default:
				seen.others = append(seen.others, answer.Status+" "+text)
			}
		}
	})
	stop = func() visits { cancel(); ordering.Wait(); return seen }
	m.t.Cleanup(func() { stop() })
	return stop
}

func TestReplicateMovesTheDatabaseWhileVisitorsWrite(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newReplicatingTeam(t, rt, 2)
		m.shipOrderingShop("1", "CREATE EXTENSION citext; CREATE TABLE orders (id serial PRIMARY KEY, item citext)")
		m.shipOrderingShop("2", "CREATE TABLE coupons ()")
		m.sh("cp postgres/environment.yaml old.txt")
		oldURL := "postgres://postgres:" + strings.TrimSpace(m.sh("cat postgres/secrets/password")) + "@" +
			model.LocalAddress + ":5432/postgres"
		// The function lets the rehearsal pass, and holds up the copy that follows the closing of the site.
		m.onOldServer(`CREATE EXTENSION pg_buffercache; ALTER DATABASE postgres SET work_mem = '5MB';
			CREATE FUNCTION gate() RETURNS bool LANGUAGE sql AS $$ SELECT count(pg_sleep(600)) = 0
				FROM pg_shdescription WHERE description LIKE '%"stopped"%' $$;
			CREATE TABLE gated (id int CHECK (gate())); INSERT INTO gated VALUES (1)`)
		// Neither of these has a home, and the second host could not run them.
		m.shipProcess("cache", "listen: private:6000", "run: exec python3 -m http.server $PORT\nvolumes: {data: data}")
		m.shipProcess("reports", "uses: {cache: cache/production}", "run: exec sleep 3600")
		stop, stray := m.keepOrdering(), writeOrders(t, 1e6, oldURL)

		require.Contains(t, m.fails(replicateCommand+" --name blog --yes"), "FY-SVC-080")
		require.Contains(t, m.sh(replicateCommand+" --dry-run"), "DATABASE_URL")
		require.Equal(t, "0", m.admin("postgres", "SELECT count(*) FROM pg_roles WHERE rolname = 'shop'"))
		require.Regexp(t, `(?s)shop_template.*FY-SVC-081`, m.fails(replicateCommand+" --yes"))
		m.admin("shop_template", "CREATE EXTENSION pg_buffercache")
		interrupted := m.shell("exec env " + replicateCommand + " --yes >interrupted 2>&1")
		require.NoError(t, interrupted.Start())
		for m.admin("postgres", "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == "0" {
			require.NotContains(t, m.sh("cat interrupted; sleep 0.5"), "FY-")
		}
		require.NotContains(t, m.sh("ps -eww -o args"), adminPassword)
		require.NoError(t, interrupted.Process.Signal(os.Interrupt))
		require.Error(t, interrupted.Wait())
		t.Log(m.sh("cat interrupted"))
		require.Nil(t, m.status(production).Maintenance)
		m.onOldServer("DROP TABLE gated")

		said := m.sh(replicateCommand + " --yes")
		t.Log(said)
		seen := stop()
		stray.stop()
		require.Empty(t, seen.others, m.sh("forgeyard env logs shop/production | grep 503 || :"))
		require.NotZero(t, seen.pages)
		stored := strings.Fields(m.admin("shop", "SELECT id FROM orders"))
		require.Subset(t, stored, seen.orders)
		require.Subset(t, stored, strings.Fields(strings.Trim(fmt.Sprint(stray.committed), "[]")))
		require.Equal(t, "5MB", m.in(production, `psql "$DATABASE_URL" -Atc 'SHOW work_mem'`))
		require.Regexp(t, "^[0-9]+$", m.sh("curl -fs -H 'Host: shop.localhost' "+m.orderURL(1)))
		for _, name := range []string{"cache/production", "reports/production"} {
			require.Equal(t, m.Hosts()[0].Name, m.status(name).Data.Home)
			require.Equal(t, model.Healthy, m.status(name).HealthState())
		}
		require.Contains(t, said, "set-aside")
		m.sh("test -f " + m.status(database).Data.SetAside[0].Path + "/volumes/data/PG_VERSION")
		require.Empty(t, m.status(database).Health.Problems)

		t.Log("nothing brings the old server back, and the edited files change nothing")
		require.Contains(t, m.fails("forgeyard env set old.txt"), "FY-SVC-075")
		require.Contains(t, m.fails("forgeyard env rollback db/production --yes"), "FY-SVC-075")
		before := []model.Settings{m.status(database).Settings, m.status(production).Settings}
		m.sh("postgres/install.sh; forgeyard env set production.yaml")
		require.Equal(t, before, []model.Settings{m.status(database).Settings, m.status(production).Settings})
		require.Equal(t, 1, before[1].Rollout.Absent)
		t.Log(m.sh("cat postgres/environment.yaml; " + replicateCommand))
		require.Subset(t, strings.Fields(m.admin("shop", "SELECT id FROM orders")), stored)

		t.Log("a repeated command gives the running application other options")
		t.Log(m.sh(replicateCommand + " --yes --app-options application_name=corrected"))
		require.Empty(t, m.status(production).NewerSecrets)
		require.Equal(t, "corrected", m.in(production, `psql "$DATABASE_URL" -Atc 'SHOW application_name'`))

		t.Log("the undo of an earlier migration restores a snapshot of the old server")
		t.Log(m.sh("forgeyard env undo shop/production --yes"))
		require.Equal(t, "t", m.admin("shop", "SELECT to_regclass('coupons') IS NULL"))
		require.Regexp(t, "^[0-9]+$", m.sh("curl -fs -H 'Host: shop.localhost' "+m.orderURL(0)))
		require.NotContains(t, m.sh("cat "+m.server.LogFile()), "database=blog")
		require.NotContains(t, m.run("env", "logs", database), adminPassword)
	}, runtimes.Podman)
}

func TestUndoTakesAWorkerBackSoThatReplicateCanFollow(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newReplicatingTeam(t, rt, 1)
		m.shipOrderingShop("1", "CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, item text)")
		m.write("worker.yaml", "name: shop/worker\nhosts: [env=production]\ndomains: [worker.localhost]\n"+
			"tls: none\nuses: {db: db/production}\nrollout: {watch: 0s}\n")
		m.sh(`forgeyard env set worker.yaml
			echo "postgres://postgres:$(cat postgres/secrets/password)@db:5432/postgres" |
				forgeyard secret set DATABASE_URL --env shop/worker
			forgeyard env deploy shop/worker 1 --wait`)
		m.shipOrderingShop("2", "CREATE TABLE IF NOT EXISTS coupons ()")
		m.sh("forgeyard env deploy shop/worker 2 --wait; forgeyard env undo shop/production --yes")

		require.Equal(t, "1", m.status("shop/worker").Live.Version)
		m.sh(replicateCommand + " --dry-run")
	}, runtimes.Podman)
}
