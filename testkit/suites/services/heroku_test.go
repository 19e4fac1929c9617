//go:build e2e

// This file follows docs/heroku.md with a real PostgreSQL, restic and container runtime.

package services

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/fixture"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// hostedDatabase creates a database as a provider has it. Its owner is no superuser, its extension is in a schema of
// its own, and a trigger of the provider needs a role that no other server has. It has settings on each level.
const hostedDatabase = `CREATE ROLE tenant LOGIN PASSWORD 'hosted';
CREATE DATABASE hosted OWNER tenant;
ALTER ROLE tenant SET search_path = "$user", public, heroku_ext;
ALTER ROLE tenant SET role = tenant;
ALTER ROLE tenant IN DATABASE hosted SET statement_timeout = '20s';
ALTER DATABASE hosted SET shop.greeting = 'it''s $1, "ours"';
ALTER DATABASE hosted SET default_transaction_read_only = on;
\c hosted
SET default_transaction_read_only = off;
CREATE SCHEMA heroku_ext; CREATE EXTENSION citext SCHEMA heroku_ext;
CREATE SCHEMA _heroku; GRANT USAGE ON SCHEMA heroku_ext, _heroku TO tenant;
CREATE TABLE customers AS SELECT 'Ann@example.org'::heroku_ext.citext AS mail; ALTER TABLE customers OWNER TO tenant;
CREATE FUNCTION _heroku.validate() RETURNS event_trigger LANGUAGE plpgsql
	AS $$BEGIN PERFORM pg_has_role('rds_superuser', 'MEMBER'); END$$;
CREATE EVENT TRIGGER validate ON ddl_command_start WHEN TAG IN ('CREATE EXTENSION')
	EXECUTE FUNCTION _heroku.validate();
`

// procfilePrograms builds the programs that the page's Procfile names.
const procfilePrograms = `RUN ln -s /usr/lib/postgresql/*/bin/psql /bin; ` +
	`mkdir -p /app/bin /www; echo up >/www/up; cd /app/bin; ` +
	`echo 'psql $DATABASE_URL -c "CREATE EXTENSION IF NOT EXISTS citext"' >migrate; ` +
	`echo 'exec httpd -f -p $2 -h /www' >serve; echo 'exec sleep 3600' >work; echo 'echo $PLAN' >cleanup; ` +
	`sed -i '1i #!/bin/sh' *; chmod +x *
WORKDIR /app`

func TestHerokuGuideKeepsTheSettingsOfTheDatabase(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		putBinaryInPath(t)
		rt.Sh(t, "ip address add "+model.LocalAddress+"/32 dev lo") // The keeper's systemd unit does this.
		flags := []string{"--users", "--private-address", model.LocalAddress}
		m := recipeTeam{team: newSoloTeam(t, rt, fleet.Options{Secrets: true, KeeperFlags: flags}, "")}
		m.bucket = "s3:" + m.useBucket(fixture.NewBucket(t))

		// The test has no registry and no DNS, and does not wait for the watch.
		m.sh("forgeyard recipe postgres db/production --app shop/production --backups " + m.bucket + `/db
			cp ` + postgresImage(t, rt) + ` postgres/image.tar
			sed -i -E "s/^image: .*/image: image.tar/; s/cron: .*/` + distantCron() + `/" postgres/*.yaml
			echo 'rollout: {watch: 0s}' >>postgres/environment.yaml
			postgres/install.sh backup.env
			rm production.yaml; cp ` + rt.Build(t, "localhost/shop", procfilePrograms) + ` shop.tar
			forgeyard recipe app shop/production --domain shop.localhost --database db/production
			sed -i "s/^domains.*/listen: 127.0.0.1:8080/" production.yaml
			echo 'rollout: {watch: 0s}' >>production.yaml`)

		// The old database shares the new server, which the page's commands cannot notice.
		const psql = "forgeyard env exec -i db/production -- psql -U postgres -v ON_ERROR_STOP=1 "
		oldURL := "postgres://tenant:hosted@" + model.LocalAddress + ":5432/hosted"
		m.sh(psql + "<" + m.write("hosted.sql", hostedDatabase))
		m.write("old.env", "DATABASE_URL='"+oldURL+"'\nPLAN=large\n")

		page, err := os.ReadFile("../../../docs/heroku.md")
		require.NoError(t, err)
		query := regexp.MustCompile("(?s)```sql\n-- (\\S+)\n(.*?)```").FindStringSubmatch(string(page))
		m.write(query[1], query[2])
		files, lines := guide(t, "heroku.md")
		m.write("service.yaml", files["service.yaml"])
		t.Log(m.sh("OLD_URL=" + oldURL + "\n" + strings.Join(lines, "\n")))
		m.sh(psql + "-c 'DROP DATABASE hosted' </dev/null")

		requireImported := func() {
			// Without the schema of citext in its search_path, PostgreSQL would silently compare the two as text.
			require.Equal(t, `Ann@example.org|20s|it's $1, "ours"`, m.in(production, `psql $DATABASE_URL -Atc "
				SELECT mail, current_setting('statement_timeout'), current_setting('shop.greeting')
				FROM customers WHERE mail = 'ann@example.org'"`))
		}
		requireImported()
		require.Equal(t, "up\n", m.sh("curl -sf 127.0.0.1:8080/up"))
		require.Contains(t, m.run("env", "status", production), "worker 1/1")
		m.run("env", "tasks", production, "--run", "cleanup", "--wait")
		require.Contains(t, m.run("env", "tasks", production, "--log", "cleanup"), "large")

		m.run("env", "restore", database, "--yes")
		requireImported()
	}, runtimes.Podman)
}
