// This file undoes a migration on Patroni while its primary loses its power.

//go:build hosts

package hosts

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// gate keeps the load of a dump waiting for as long as the role gate exists.
const gate = `CREATE FUNCTION public.gate() RETURNS bool LANGUAGE plpgsql AS $$ BEGIN
  WHILE EXISTS (SELECT FROM pg_roles WHERE rolname = 'gate') LOOP PERFORM pg_sleep(0.2); END LOOP; RETURN true; END $$;
CREATE TABLE notes (note text CHECK (public.gate())); INSERT INTO notes VALUES ('sound')`

func TestUndoOnPatroniOutlastsTwoFailovers(t *testing.T) {
	t.Parallel()
	m := newThreeMachines(newBareLab(t, 11, patroniPackages))
	m.installServer()
	m.grow()
	m.handOver()
	m.run(m.variables + `psql "$direct" -v ON_ERROR_STOP=1 <<'E'` + "\n" + gate + "\nE")

	m.visitors = visitors{m.outside}
	m.visitors.sendTo(11)
	m.outside.run(fmt.Sprintf(keepOrdering, 1000, orderFromScripts))
	saved := acknowledged(m.visitors.awaitMore())
	m.root(outside, m.build("harmful")+
		"cd /srv/share; rm shop.tar; podman save -q -o shop.tar localhost/shop:ci; chmod 644 shop.tar")
	m.run("cp /srv/share/shop.tar .; forgeyard ship shop/production --settings production.yaml")
	m.query("UPDATE notes SET note = 'harmed'")
	others := m.asAdmin("SELECT oid, datname FROM pg_database WHERE datname !~ '^shop' ORDER BY 1")
	before := m.run(others)

	// cutPrimary waits until the server has such a session, and then switches the primary off.
	cutPrimary := func(session string) (host int) {
		m.awaitFor(5*time.Minute, m.asAdmin("SELECT 'found' FROM pg_stat_activity WHERE "+session)+" | grep found")
		// A connection to the application's database would wait behind the switch.
		address := m.run(m.asAdmin("SELECT host(inet_server_addr())"))
		_, err := fmt.Sscanf(address, "192.168.0.%d", &host)
		require.NoError(t, err, address)
		m.visitors.sendTo(allMachines[(slices.Index(allMachines, host)+1)%len(allMachines)])
		m.powerOff(host)
		return host
	}
	const loads = "wait_event = 'PgSleep' AND datname ~ '^shop_restoring'"
	m.run(m.asAdmin("CREATE ROLE gate"))
	const undo = "{ forgeyard env undo shop/production --yes --timeout 30m && echo 0 || echo $?; } >undo.log 2>&1 &"
	const hasEnded = "tail -n 1 undo.log | grep -x '[0-9]*[0-9]'"
	isLoading := m.asAdmin("SELECT 'found' FROM pg_stat_activity WHERE "+loads) + " | grep found"
	databases := m.asAdmin("SELECT datname FROM pg_database WHERE datname ~ '^shop' ORDER BY 1")
	m.run(undo)
	first := cutPrimary(loads)
	m.awaitFor(5*time.Minute, isLoading+" || "+hasEnded)
	m.run("cat undo.log; ! " + hasEnded)
	m.visitors.awaitMore()
	m.boot(first)
	m.awaitStandbys()
	m.requireServing("harmful", allMachines...)
	m.awaitFor(5*time.Minute, isLoading)

	t.Log("a lock on the database keeps the switch waiting in its transaction")
	m.run(m.asAdmin("BEGIN; COMMENT ON DATABASE shop IS NULL; SELECT pg_sleep(600)") + " >/dev/null 2>&1 &")
	m.await(m.asAdmin("SELECT 'found' FROM pg_locks WHERE classid = 'pg_database'::regclass AND "+
		"mode = 'ShareUpdateExclusiveLock'") + " | grep found")
	m.run(m.asAdmin("DROP ROLE gate"))
	second := cutPrimary("wait_event_type = 'Lock' AND query ~ '^ALTER DATABASE .* RENAME'")
	m.awaitFor(10*time.Minute, hasEnded)
	said := m.run("cat undo.log")
	t.Log(said)
	require.True(t, strings.HasSuffix(said, "\n0\n"))

	m.requireServing("first", slices.DeleteFunc(slices.Clone(allMachines), func(h int) bool { return h == second })...)
	m.visitors.awaitMore()
	require.Equal(t, "sound", m.query("TABLE notes"))
	require.Subset(t, strings.Fields(m.query("SELECT id FROM orders")), saved)
	require.Regexp(t, `^shop\nshop_before_\w{8}\n$`, m.run(databases))
	require.Equal(t, before, m.run(others))
	m.run("forgeyard env backup db/production")
}
