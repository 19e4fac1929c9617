//go:build e2e

// This file tests the fleet folder and the fleet's backup when several operators share them, and when
// keys or addresses change. It also covers managed databases and the previous Forgeyard version.

package install

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

const drill = "forgeyard fleet restore shop.recovery --dry-run"

func TestTwoOperatorsCanChangeTheBackupFromSeparateFleetFolders(t *testing.T) {
	t.Parallel()
	s := newBackupSite(t, debianRestic(t))
	s.init("--daemon 10.0.0.11")
	s.run("forgeyard fleet apply")
	setUp := "forgeyard fleet backup --recovery-file shop.recovery --secrets backup.env --init " + s.repository
	const sharedPassword = "its hosts can read all of the fleet's secrets"
	s.hook("restic", "[ $1 != init ] || sleep 11") // Make `restic init` take longer than the idle timeout of a response.
	require.Contains(t, s.run(setUp+" --keep-all"), sharedPassword)
	s.hook("restic", "")
	s.cheapenKey()
	s.run("mkdir colleague; cp -a fleet shop.recovery colleague")

	catchUp := manual(t, "Several operators")
	s.run("sed -i s/720h/8760h/ fleet/settings.ron; forgeyard fleet apply; forgeyard fleet backup")
	const second = "sed -i 's/level: Info/level: Warn/' fleet/settings.ron; forgeyard fleet apply"
	s.refuses("cd colleague; "+second, "FY-FLEET-007")
	s.run("cd colleague; " + catchUp + second + "; forgeyard fleet backup")
	s.refuses("forgeyard fleet renew", "FY-FLEET-007")
	s.refuses("forgeyard fleet backup --off", "FY-FLEET-007")
	s.run(catchUp + "forgeyard fleet apply")
	require.Regexp(t, "(?s)8760h.*Warn", s.run("cat 10.0.0.11/etc/forgeyard/forgeyard.ron"))

	t.Log("new keys change neither the password nor --keep-all, and the backup can be switched off and on")
	s.run("cp shop.recovery before; sed -i s/only-for-restic/of-an-application/ backup.env")
	require.Contains(t, s.run(s.guide("reference/recovery", "Change the backup")+"cmp before shop.recovery"), "keeps its own password")
	s.run("forgeyard fleet backup --off")
	s.refuses("forgeyard fleet backup", "has no backup")
	out := s.run(setUp + " -o json; cmp before shop.recovery")
	require.Contains(t, out, `"keep_all": true`)
	require.Contains(t, out, sharedPassword, "the password that is kept came from backup.env")
}

// addForeignObjects adds an extension, a view and other objects that are not Forgeyard's to a database, as hosting providers and monitoring tools do.
func (s backupSite) addForeignObjects(database string) {
	s.sqlIn(database, `CREATE EXTENSION pg_stat_statements; CREATE SCHEMA watch; CREATE VIEW watch.slow AS SELECT query FROM pg_stat_statements;
		CREATE FUNCTION public.slow() RETURNS SETOF pg_stat_statements LANGUAGE sql AS 'TABLE pg_stat_statements';
		CREATE ROLE monitor; GRANT USAGE ON SCHEMA forge TO monitor; GRANT SELECT ON forge.releases TO monitor`)
}

// asProgram begins a script in which the name forgeyard stands for another binary.
func asProgram(binary string) string { return "forgeyard() { " + binary + ` "$@"; }; ` }

// fillAndBackUp installs the fleet's folder with a release's binary, stores a release and a secret, and takes a backup.
func (s backupSite) fillAndBackUp(binary string) {
	s.run(asProgram(binary) + `forgeyard fleet apply; . fleet/env
		seq 1000 >file; forgeyard release create shop 1 --file file; echo hidden | forgeyard secret set WORD --env shop/production`)
	s.addForeignObjects("forgeyard")
	const setUp = "forgeyard fleet backup --recovery-file shop.recovery --secrets backup.env --init "
	s.run(asProgram(binary) + setUp + s.repository)
	s.cheapenKey()
}

// restoreAndUpgrade restores the backup of fillAndBackUp with the given flags, and asserts which binary that installs.
// It then upgrades the fleet to the binary under test.
func (s backupSite) restoreAndUpgrade(flags, installed string) {
	require.Contains(s.t, s.run(drill+adminURL), "the dump was loaded")
	// Check that the restore drill has dropped its PostgreSQL role, and therefore also that role's databases. Otherwise CREATE ROLE fails.
	s.sql(postgres.Superuser, "CREATE ROLE forgeyard_owner; DROP ROLE forgeyard_owner")
	s.run(restore + flags + "; cmp 10.0.0.11/opt/forgeyard/current " + installed)
	s.run(asAdmin + "forgeyard release show shop 1; forgeyard secret list --env shop/production | grep WORD; cmp file /mnt/shared/forgeyard/kept/sha256/*/*")
	s.run(asAdmin + "forgeyard fleet backup; forgeyard fleet upgrade bin/forgeyard; forgeyard cluster activate --yes")
}

func (s backupSite) requireHistoryContinues() {
	newest := s.backUp("")
	require.NotContains(s.t, s.run(asAdmin+"forgeyard cluster doctor || true"), "FY-FLEET-013")
	require.Contains(s.t, s.run(drill), newest)
}

func TestRestoreAcceptsASnapshotFromThePreviousForgeyardVersion(t *testing.T) {
	t.Parallel()
	s, previous := newBackupSite(t, debianRestic(t)), released.Binary(t)
	s.run(previous + " init --name shop --cas file:///mnt/shared/forgeyard --daemon 10.0.0.11" + adminURL)
	s.fillAndBackUp(previous)
	s.lose(11)
	s.sql(postgres.Superuser, "DROP ROLE monitor")
	s.run("rm -r 10.0.0.11")

	s.restoreAndUpgrade("", previous)
	s.refuses("forgeyard fleet upgrade "+previous, "an activation cannot be undone")
	s.requireHistoryContinues()
}

func TestFleetRestoreWorksWithManagedPostgres(t *testing.T) {
	t.Parallel()
	s := newBackupSite(t, debianRestic(t))
	s.sql(postgres.Superuser, "CREATE ROLE forgeyard_app LOGIN PASSWORD 'app'")
	provide := func(name string) (flags string) {
		s.sql(postgres.Superuser, "CREATE ROLE "+name+" LOGIN PASSWORD 'owner' IN ROLE forgeyard_app")
		s.sql(postgres.Superuser, "CREATE DATABASE "+name+" OWNER "+name)
		s.sqlIn(name, `CREATE SCHEMA "Provider"; CREATE TABLE "Provider".health (); CREATE TABLE public."Heart.beat" (n serial); SELECT lo_create(0)`)
		return fmt.Sprintf(" --postgres-owner postgres://%s:owner@db.example.org/%[1]s --postgres-app postgres://forgeyard_app:app@db.example.org/%[1]s", name)
	}
	s.run("forgeyard init --name shop --cas file:///mnt/shared/forgeyard --daemon 10.0.0.11" + provide("first") + `; forgeyard fleet apply; . fleet/env
		echo 1 >file; forgeyard release create shop 1 --file file`)
	s.addForeignObjects("first")
	// Simulate a database whose owner login was replaced, so that tables added by a later upgrade belong to the new login.
	s.sqlIn("first", `CREATE ROLE later LOGIN PASSWORD 'owner' IN ROLE first;
		ALTER TABLE coordination.schema_version_snapshots OWNER TO later; ALTER TABLE forge.releases OWNER TO later; GRANT ALL ON forge.releases TO first`)
	s.run("sed -i 's|//first:|//later:|' fleet/postgres/owner.url; forgeyard fleet apply")
	s.setUpBackup()
	s.kill(11)
	s.sql(postgres.Superuser, "DROP DATABASE first WITH (FORCE)")
	s.sql(postgres.Superuser, "DROP ROLE first, later, monitor")
	s.run("rm -r fleet 10.0.0.11; forgeyard fleet restore shop.recovery --confirm shop" + provide("second"))
	require.NotContains(t, s.run(asAdmin+"forgeyard release show shop 1; forgeyard fleet backup"), "another copy")
}

// readdress stops a machine and gives it another address.
func (s *site) readdress(from, to int) {
	units, err := filepath.Glob(filepath.Join(s.root(from), "*.running"))
	require.NoError(s.t, err)
	for _, file := range units {
		s.stopUnit(s.root(from), strings.TrimSuffix(filepath.Base(file), ".running"))
		require.NoError(s.t, os.Remove(file))
	}
	require.NoError(s.t, os.Rename(s.root(from), s.root(to)))
	s.run(fmt.Sprintf("rm 10.0.0.%d/usr/local/bin/forgeyard", to)) // Remove the symlink, which points to the machine's old directory.
}

func TestSingleServerKeepsItsDataAfterAnAddressChange(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.run("forgeyard init --cas file:///mnt/shared/forgeyard --daemon 10.0.0.11 --agent 10.0.0.11 --deploy-host 10.0.0.11" + adminURL + `
		sed -i 's/--users --link-user forgeyard-host//' fleet/hosts/10.0.0.11/forgeyard-keeper.service; forgeyard fleet apply; . fleet/env
		forgeyard host label 10.0.0.11 db
		echo '{name: db/production, hosts: [db], listen: "10.0.0.99:8080", rollout: {watch: 0s}}' >production.yaml
		echo '{run: "exec busybox httpd -f -p 127.0.0.1:$PORT -h rows", protocol: tcp, volumes: {rows: rows}, drain: 1s, health: {steady: 0s}}' >service.yaml
		forgeyard env set production.yaml; forgeyard release create db 1 --file service.yaml; forgeyard env deploy db/production 1 --wait
		forgeyard env exec db/production -- sh -c 'echo friday >rows/index.html'`)
	s.readdress(11, 14)
	// The test names each machine's directory after its address. A symlink keeps the old paths valid, as they would be on a real machine.
	s.run("ln -s 10.0.0.14 10.0.0.11")
	s.refuses("sed -i s/10.0.0.11/10.0.0.14/ fleet/fleet.yaml; forgeyard fleet apply", "forgeyard fleet move")
	t.Log(s.run(manual(t, "A new address")))
	s.await("curl -sSf 10.0.0.99:8080 | grep friday")
	s.run(asAdmin + `forgeyard run exec -- true; forgeyard env status db/production -o json | grep '"home": "10.0.0.11"'`)
}

func TestOneOfThreeDaemonsRejoinsAfterAnAddressChange(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.run("forgeyard init --daemon 10.0.0.11,10.0.0.12,10.0.0.13" + adminURL + "; forgeyard fleet apply")
	s.readdress(11, 14)
	s.run(manual(t, "A new address"))
	s.await(asAdmin + `forgeyard cluster status -o json | grep '"voters_healthy": 3'`)
}
