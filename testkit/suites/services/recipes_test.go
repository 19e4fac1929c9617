//go:build e2e

// This file runs the scripts of the recipes for Redis and staging, with a real PostgreSQL, Redis and restic.

package services

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/fixture"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// recipeShop is the service.yaml of a test application that responds with its version. Its migration
// and its worker each insert a database row with the environment's name.
const recipeShop = `image: shop.tar
secrets: [DATABASE_URL, SECRET_KEY_BASE, MAIL_KEY]
volumes: {uploads: /uploads}
drain: 1s
before: psql $DATABASE_URL -c "CREATE TABLE IF NOT EXISTS notes (note text); INSERT INTO notes VALUES ('migrated $FORGEYARD_ENVIRONMENT')"
tasks:
  report: {run: "true", cron: "0 0 1 6 *"}
processes:
  web:
    run: echo $FORGEYARD_VERSION >/tmp/index.html; exec httpd -f -p $PORT -h /tmp
    health: {steady: 100ms}
  worker: &worker
    run: psql $DATABASE_URL -c "INSERT INTO notes VALUES ('worked $FORGEYARD_ENVIRONMENT')"; exec sleep 3600
    health: {steady: 500ms}
`

// recipeTeam is a fleet of one server on which the recipes have set up an application, its PostgreSQL and its Redis.
type recipeTeam struct {
	*team
	bucket string
}

// putBinaryInPath puts forgeyard on the PATH, because the recipes' scripts call it by name.
func putBinaryInPath(t testing.TB) {
	t.Setenv("PATH", filepath.Dir(scenario.Binary(t))+":"+os.Getenv("PATH"))
}

// redisModule is the source of the smallest module that Redis loads.
const redisModule = `int RedisModule_OnLoad(void **context) {
	void (*describe)(void *, const char *, int, int);
	((int (*)(const char *, void *))context[0])("RedisModule_SetModuleAttribs", &describe);
	describe(context, "sample", 1, 1);
	return 0;
}`

// newRecipeTeam sets up the fleet with the recipes that the program writer has.
func newRecipeTeam(t *testing.T, rt *runtimes.Runtime, writer string) recipeTeam {
	putBinaryInPath(t)
	rt.Sh(t, "ip address add "+model.LocalAddress+"/32 dev lo") // Add the local address, as the keeper's systemd unit does.
	m := recipeTeam{team: newSoloTeam(t, rt, fleet.Options{Secrets: true, KeeperFlags: []string{"--users", "--private-address", model.LocalAddress}}, "")}
	m.bucket = "s3:" + m.useBucket(fixture.NewBucket(t)) // Stored recipes name this bucket.
	// Add redis-check-rdb to the image, because Debian's redis-server is only a link to it.
	postgres := postgresImage(t, rt, "/usr/bin/redis-cli", "/usr/bin/redis-check-rdb")
	m.write("module.c", redisModule)
	module := m.sh("cc -shared -nostdlib -fPIC -s -o module.so module.c; gzip <module.so | base64 -w0")
	tools := rt.Build(t, "localhost/tools", "RUN mkdir -p /usr/local/lib/redis/modules; cd /usr/local/lib/redis/modules; "+
		"echo "+module+" | base64 -d | gunzip >sample.so; chmod +x sample.so; touch empty.so\n"+
		"RUN ln -s /usr/bin/redis-check-rdb /bin/redis-server; ln -s /usr/lib/postgresql/*/bin/psql /bin; "+
		"echo redis:x:998:998::/:/bin/sh >>/etc/passwd; echo redis:x:998: >>/etc/group\nENV PATH=/usr/bin:/bin")
	inTest := func(dir, image string) string {
		return "cp " + image + " " + dir + "/image.tar; sed -i -E \"s/^image: .*/image: image.tar/; s/cron: .*/" + distantCron() + "/\" " + dir + "/*.yaml\n" +
			"echo 'rollout: {watch: 0s}' >>" + dir + "/environment.yaml; echo 'health: {steady: 200ms}' >>" + dir + "/service.yaml\n"
	}
	m.sh(writer + " recipe postgres db/production --app shop/production --backups " + m.bucket + "/db\n" + inTest("postgres", postgres) +
		"postgres/install.sh backup.env\nrm production.yaml; cp " + tools + " shop.tar\n" +
		"forgeyard recipe app shop/production --domain shop.localhost --database db/production --volume uploads=/uploads --backups " + m.bucket + "/shop\n" +
		`sed -i -E "s/^domains.*/listen: 8080/; s/^rollout: \{/&watch: 0s, /; s/cron: .*/` + distantCron() + `/" production.yaml
		echo 'env: {RAILS_ENV: production, SITE_URL: "https://shop.example.org"}' >>production.yaml
		printf 'SECRET_KEY_BASE=decrypts-the-rows\nMAIL_KEY=for-customers\n' | forgeyard secret import - --env shop/production`)
	if writer != "forgeyard" { // The older recipes read that file, and know no drill.
		m.sh("sed -i '/^  drill:/d' production.yaml")
	}
	m.write("service.yaml", recipeShop)
	require.Contains(t, m.sh("forgeyard ship shop/production --settings production.yaml --commit none --version 1; forgeyard env receipt shop/production"),
		"db/production", "the migration has a backup")
	t.Log(m.sh(writer + " recipe redis redis/production --app shop/production --backups none\n" +
		inTest("redis", tools) + "redis/install.sh"))
	return m
}

// in runs a shell command line in a container of an environment, and returns its standard output.
func (m recipeTeam) in(environment, line string) string {
	m.t.Helper()
	m.write("line", line)
	return strings.TrimSpace(m.sh(`forgeyard env exec ` + environment + ` -- sh -ec "$(cat line)" 2>errors || { cat errors; false; }`))
}

func (m recipeTeam) notes(environment string) string {
	return m.in(environment, `psql $DATABASE_URL -Atc 'SELECT note FROM notes'`)
}

func (m recipeTeam) redis(environment, command string) string {
	return m.in(environment, `redis-cli --no-auth-warning -u "redis://default${REDIS_URL#redis://}" `+command)
}

func (m recipeTeam) status(environment string) (e model.Environment) {
	require.NoError(m.t, json.Unmarshal([]byte(m.run("env", "status", environment, "-o", "json")), &e))
	return e
}

// productionState returns a fingerprint of the production environments: their backups, live rollouts, settings
// and warnings. Tests use it to check that working with a copy of an environment leaves production unchanged.
func (m recipeTeam) productionState() string {
	state := m.sh(`set -a; . ./backup.env; for r in db shop; do for kind in snapshots packs locks; do
		restic --no-cache --no-lock -q -r ` + m.bucket + `/$r list $kind | sort; done; done`)
	for _, name := range []string{production, database, "redis/production"} {
		e := m.status(name)
		state += e.Live.ID + e.SetAt.String() + strings.Join(e.Data.Notes, "\n") + strings.Join(e.NewerSecrets, "\n") + e.Hosts[0].Warning + "\n"
	}
	return state + m.run("env", "plan", production)
}

func (m recipeTeam) checkRedis() {
	t := m.t
	require.Equal(t, "1", m.redis(production, "rpush queue job"))
	require.Contains(t, m.in(production, "redis-cli -h redis ping"), "NOAUTH")
	processes := m.sh(`ps -eo args`)
	require.NotContains(t, processes, strings.TrimSpace(m.sh("cat redis/secrets/password")))
	require.Equal(t, "998", m.in("redis/production", "stat -c %u /data/redis.sock"), "the server does not run as root")

	require.Contains(t, m.redis(production, "module list"), "sample")

	live := m.status(production).Live.ID
	m.sh("echo another-checkout >redis/secrets/password; redis/install.sh; forgeyard env restart redis/production --wait")
	require.Equal(t, live, m.status(production).Live.ID, "repeating the script does not restart the application")
	require.Equal(t, "job", m.in("redis/production", "redis-cli -s /data/redis.sock lindex queue 0"))
	require.Equal(t, "1\n", m.sh("grep -c 'redis: redis/production' production.yaml"))
}

func TestStagingRecipesCopyProductionWithoutChangingIt(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		const staging, visit = "shop/staging", "curl -s -w %{http_code} 127.0.0.1:8081 "
		m := newRecipeTeam(t, rt, "forgeyard")
		m.checkRedis()
		m.in(production, `echo photo >/uploads/photo; psql $DATABASE_URL -c "INSERT INTO notes VALUES ('order')"`)
		m.sh("forgeyard env var set shop/production PAYMENTS=https://live.example.org\n" +
			"forgeyard env backup db/production; forgeyard env backup shop/production --init --secrets backup.env")
		before := m.productionState()

		t.Log(m.sh("forgeyard recipe staging shop/staging --from production.yaml --share SECRET_KEY_BASE"))
		require.Contains(t, m.fails("staging/refill.sh"), "that shop/staging lacks: MAIL_KEY\n")
		require.NotContains(t, m.run("env", "list"), "staging", "nothing was changed")
		said := m.sh("printf 'MAIL_KEY=for-tests\nDATABASE_URL=postgres://postgres:%s@db/postgres\n' $(cat postgres/secrets/password) " +
			">>staging/secrets/shop-staging.env; staging/refill.sh")
		t.Log(said)
		require.Contains(t, said, "lacks these variables of shop/production: PAYMENTS SITE_URL\n")
		require.Contains(t, said, " http://127.0.0.1:8081")
		require.True(t, strings.HasSuffix(said, " staging/secrets/shop-staging.password\n"))
		require.Regexp(t, "401$", m.sh(visit))
		signedIn := visit + "-u any:$(cat staging/secrets/shop-staging.password)"
		require.Equal(t, "1\n200", m.sh(signedIn))
		require.Equal(t, "photo decrypts-the-rows for-tests production",
			m.in(staging, "echo $(cat /uploads/photo) $SECRET_KEY_BASE $MAIL_KEY $RAILS_ENV $SITE_URL $PAYMENTS"))
		m.in(staging, `psql $DATABASE_URL -c "INSERT INTO notes VALUES ('trial')"`)
		require.Equal(t, "1", m.redis(staging, "rpush queue trial"))
		require.Regexp(t, "(?s)order.*migrated shop/staging.*trial", m.notes(staging))
		require.NotContains(t, m.notes(staging), "worked shop/staging")
		require.Nil(t, m.status(staging).Tasks[0].NextAt)
		require.NotRegexp(t, "trial|staging", m.notes(production)+m.redis(production, "lrange queue 0 -1"))
		require.Equal(t, before, m.productionState())
		require.Empty(t, m.status("db/staging").Data.Notes)

		t.Log("a later version has another worker, and neither a volume nor a backup")
		m.write("service.yaml", strings.Replace(recipeShop, "volumes: {uploads: /uploads}\n", "", 1)+"  mailer: *worker\n")
		m.sh(`sed -i '/^backup:/,/secrets:/c backup: none' production.yaml
			forgeyard ship shop/production --settings production.yaml --keep-image --commit none --version 2 --drop-volume uploads`)
		before = m.productionState()
		t.Log(m.sh("staging/refill.sh"))
		require.Equal(t, "2\n200", m.sh(signedIn))
		require.NotRegexp(t, "trial|worked shop/staging", m.notes(staging))
		require.Equal(t, "0", m.redis(staging, "llen queue"))
		m.sh(`sed -i 's/^background: false/background: true/' staging/shop-staging.yaml
			forgeyard env set staging/shop-staging.yaml && forgeyard env deploy shop/staging --wait`)
		m.await("both workers run", func() bool { return strings.Count(m.notes(staging), "worked shop/staging") == 2 })
		require.NotNil(t, m.status(staging).Tasks[0].NextAt)

		t.Log(m.sh("staging/remove.sh; staging/remove.sh"))
		require.NotContains(t, m.run("env", "list")+m.run("secret", "list"), "staging")
		m.await("their volumes are erased", func() bool {
			left, err := filepath.Glob(m.Hosts()[0].Dir() + "/environments/*/staging/*/*/PG_VERSION")
			return err == nil && left == nil
		})
		t.Log("a real environment has taken the name of a copy")
		m.sh("echo '{name: db/staging, hosts: [env=production]}' | forgeyard env set -")
		for _, script := range []string{"staging/refill.sh", "staging/remove.sh"} {
			require.Contains(t, m.fails(script), "db/staging exists in this fleet, and is not a copy of db/production; nothing was changed")
		}
		require.Equal(t, before, m.productionState())

		t.Log("the copies begin anew, and Redis has got a backup")
		m.sh("forgeyard env delete db/staging --yes\n" +
			`sed -i -E 's/^# (backup:|  )/\1/; s|s3:https://s3.example.org/backups|` + m.bucket + `|' redis/environment.yaml
			redis/install.sh backup.env; staging/refill.sh --with-redis`)
		require.Equal(t, "2\n200", m.sh(signedIn))
		require.Equal(t, "job", m.redis(staging, "lrange queue 0 -1"))
		m.sh("staging/refill.sh")
		require.Equal(t, "0", m.redis(staging, "llen queue"))
	}, runtimes.Podman)
}

// opens reports whether a database accepts a password from the application's container.
func (m recipeTeam) opens(port, role, password string) bool {
	m.t.Helper()
	answer := m.in(production, "PGPASSWORD='"+password+"' psql -h db -p "+port+" -U "+role+" -d postgres -Atc 'SELECT 7' 2>&1 || true")
	require.Regexp(m.t, "^7$|password authentication failed", answer)
	return answer == "7"
}

// The folders that the recipes have written are in testdata/recipes, and .ci/fixtures records them.
func TestStoredRecipesWorkAndAreUpdated(t *testing.T) {
	stored := fixture.Fixture{Kind: "recipes", Feature: fsm.Feature10}
	t.Run(fmt.Sprint(stored.Feature), func(t *testing.T) {
		runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
			// The program old stands for the release's "forgeyard recipe NAME", which writes the folder NAME.
			folders, old := t.TempDir(), filepath.Join(t.TempDir(), "previous")
			script := `cp -a '` + folders + `'/"$2" .`
			if binary := stored.Recorder(); binary != "" {
				script = `'` + binary + `' "$@" && cp -a "$2" '` + folders + `'`
			} else {
				stored.Unpack(t, folders)
			}
			require.NoError(t, os.WriteFile(old, []byte("#!/bin/sh\n"+script+"\n"), 0o755))
			useAndUpdateRecipes(t, rt, old)
			if stored.Recorder() != "" {
				stored.Pack(t, folders, "postgres", "redis", "staging")
			}
		}, runtimes.Podman)
	})
}

func useAndUpdateRecipes(t *testing.T, rt *runtimes.Runtime, old string) {
	const staging = "shop/staging"
	m := newRecipeTeam(t, rt, old)
	m.in(production, `psql $DATABASE_URL -c "INSERT INTO notes VALUES ('order')"`)
	require.Equal(t, "1", m.redis(production, "rpush queue job"))
	m.sh("forgeyard env backup db/production; forgeyard env backup shop/production --init --secrets backup.env\n" +
		old + " recipe staging shop/staging --from production.yaml --share SECRET_KEY_BASE\n" +
		"echo MAIL_KEY=for-tests >>staging/secrets/shop-staging.env; staging/refill.sh")
	require.Contains(t, m.notes(staging), "order")
	m.sh("staging/remove.sh")
	require.NotContains(t, m.run("env", "list"), "staging")

	t.Log("the scripts are replaced, and the files that the test has edited are kept")
	said := m.sh(`forgeyard recipe postgres db/production --update; forgeyard recipe redis redis/production --update
		forgeyard recipe staging shop/staging --update`)
	t.Log(said)
	require.Contains(t, said, "\n-image: image.tar\n")
	require.Equal(t, "4\n", m.sh("cat postgres/*.sh redis/*.sh staging/*.sh | grep -c '^exec forgeyard.recipe '"))
	live := m.status(database).Live.ID
	t.Log(m.sh("postgres/install.sh; redis/install.sh; staging/refill.sh"))
	require.Equal(t, live, m.status(database).Live.ID)
	require.Equal(t, "decrypts-the-rows", m.in(staging, "echo $SECRET_KEY_BASE"))
	require.Contains(t, m.notes(staging), "order")
}

func TestPasswordsChangeOnBothSidesAndNeverOpenACopy(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		const chosen = `a\b"c$d@e`
		m := newRecipeTeam(t, rt, "forgeyard")
		first := strings.TrimSpace(m.sh("cat postgres/secrets/password"))
		m.sh("echo postgres://postgres:" + first + "@db:5432/postgres?application_name=ours | forgeyard secret set DATABASE_URL --env shop/production --restart")
		require.Equal(t, "1", m.redis(production, "rpush queue job"))
		m.write("chosen", chosen)
		t.Log(m.sh("cp chosen postgres/secrets/password.new; cp chosen redis/secrets/password.new\n" +
			"forgeyard recipe password db/production --yes; forgeyard recipe password redis/production --yes"))
		require.False(t, m.opens("5432", "postgres", first))
		require.True(t, m.opens("5432", "postgres", chosen))
		require.Equal(t, "ours", m.in(production, "psql $DATABASE_URL -Atc 'SHOW application_name'"))
		require.Equal(t, "job", m.redis(production, "lindex queue 0"))

		t.Log("the backup of a stopped database, which a move takes, has all of its files")
		m.in(production, `psql $DATABASE_URL -c "CREATE ROLE reports LOGIN PASSWORD 'for-reports'"`)
		m.sh(`forgeyard env stop db/production --yes --wait; forgeyard env backup db/production; forgeyard env deploy db/production --wait
			forgeyard env backup shop/production --init --secrets backup.env
			forgeyard recipe staging shop/staging --from production.yaml --share SECRET_KEY_BASE,MAIL_KEY; staging/refill.sh`)
		require.False(t, m.status(database).Data.Backup.Last.Dump)
		require.Contains(t, m.notes("shop/staging"), "migrated shop/production")
		for role, password := range map[string]string{"postgres": chosen, "reports": "for-reports"} {
			require.True(t, m.opens("5432", role, password))
			require.False(t, m.opens("5433", role, password))
		}
	}, runtimes.Podman)
}

// The application keeps its database in a volume, as with SQLite. The container runtime is used only to give the test a private network.
func TestStagingRunsOnAMigratedCopyOfAProductionVolume(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, _ *runtimes.Runtime) {
		putBinaryInPath(t)
		m := backupTeam{team: newTeam(t, fleet.Options{Nodes: 1, Hosts: 2, Secrets: true, HTTPPort: 8080, HTTPSPort: 8443}, "")}
		m.sh("forgeyard env home shop/production host-2 --yes")
		m.setBackup("s3:"+m.newBucket()+"/shop", "")
		m.write("service.yaml", "run: exec busybox httpd -f -p 127.0.0.1:$PORT -h data\nvolumes: {data: data}\nhealth: {steady: 100ms}\ndrain: 1s\n"+
			"before: echo $FORGEYARD_VERSION $FORGEYARD_ENVIRONMENT >>data/index.html")
		m.sh(`printf '\ndomains: [shop.localhost]\ntls: none\n' >>production.yaml
			forgeyard ship shop/production --settings production.yaml --commit none --version 1
			forgeyard env backup shop/production --init --secrets backup.env
			forgeyard ship shop/production --commit none --version 2
			forgeyard recipe staging shop/staging --from production.yaml --domain staging.localhost`)
		requireCopyOn := func(h *fleet.Host) {
			m.sh("staging/refill.sh")
			visit := "curl -s -w %{http_code} -H Host:staging.localhost " + h.Address.String() + ":8080 "
			require.Regexp(t, "401$", m.sh(visit))
			require.Equal(t, "1 shop/production\n2 shop/staging\n200", m.sh(visit+"-u any:$(cat staging/secrets/shop-staging.password)"))
		}
		requireCopyOn(m.Hosts()[1])

		require.NoError(t, m.Hosts()[1].Kill())
		m.await("the host is absent", func() bool { return strings.Contains(m.run("host", "list"), "absent") })
		m.sh("forgeyard host remove host-2; forgeyard env restore shop/production --to host-1 --yes")
		requireCopyOn(m.Hosts()[0])
	}, runtimes.Podman)
}
