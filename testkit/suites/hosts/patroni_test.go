// This file tests the Patroni of a fleet: a machine that gets its address late, long outages of a machine, a changed
// setting, and the certificate.

//go:build hosts

package hosts

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The fleet grows before it has an application, as it does for a team that wants three machines from the start.
func TestPatroniSurvivesALateAddressAndLongAbsences(t *testing.T) {
	t.Parallel()
	m := newThreeMachines(newBareLab(t, 11, patroniPackages))
	m.bringPackage()
	readme := commandsOf(m.inLab.Replace(m.readmeCommands()))
	m.run(readme[0] + readme[1])
	m.writeFiles("server")
	m.run(m.guide("Back up"))
	m.openPorts(11)
	m.prepareMachine(12)
	m.prepareMachine(13)
	m.follow("Grow the fleet")
	m.refuses("forgeyard fleet replace third.example.org --yes", "FY-FLEET-017")
	// Ignore a failure of the switchover, because that machine may already be the primary.
	m.root(11, patronictl+"switchover --force --candidate "+privateAddressOf(11)+" || true")
	m.awaitStandbys()

	t.Log("no connection that is opened while the primary is frozen waits forever")
	m.root(11, "systemctl kill --signal STOP patroni")
	codes := m.root(12, `for _ in $(seq 10); do
  (timeout 30 psql -Xw -h 198.18.0.1 -p 5441 -c SELECT 2>/dev/null || echo "exit $?") & sleep .2
done; wait`)
	m.root(11, "systemctl kill --signal CONT patroni")
	require.Equal(t, strings.Repeat("exit 2\n", 10), codes)
	m.awaitStandbys()

	t.Log("fleet apply brings back the limit for the sessions of a lost machine")
	m.root(11, patronictl+"edit-config -q --force -p tcp_user_timeout=null")
	m.await(m.asAdmin("SHOW tcp_user_timeout") + " | grep -x 0")
	m.setPostgreSQL("{}", "tcp_user_timeout", "30000")

	t.Log("etcd and Patroni start although their address comes late")
	m.root(13, fmt.Sprintf(`systemctl stop patroni etcd; ip address del %s/24 dev eth0
systemctl start --no-block etcd patroni
until [ $(systemctl show --value -p NRestarts etcd) -gt 0 ]; do sleep .5; done
ip address add %[1]s/24 dev eth0`, privateAddressOf(13)))
	m.awaitStandbys()
	m.await("ssh 10.0.0.13 systemctl is-active etcd")

	t.Log("a standby catches up after Patroni has forgotten it, and after a switchover")
	m.missWAL(13, func() {
		m.root(12, patronictl+"switchover --force --candidate "+privateAddressOf(12))
		m.awaitStreaming(1)
	})
	m.awaitStandbys()

	t.Log("the WAL that is kept for it has a bound, beyond which the reference's command helps")
	m.setPostgreSQL("{max_slot_wal_keep_size: 32MB}", "max_slot_wal_keep_size", "32MB")
	m.missWAL(13, func() {})
	m.await("ssh 10.0.0.13 sudo journalctl -b -u patroni | grep -E 'already been removed|invalidated'")
	reinit := m.blockAfter("reference/three-machines", "A standby that was off for long", "sh")
	m.run(strings.Replace(reinit, addressOf(13), privateAddressOf(13), 1))
	m.awaitStandbys()
	m.setPostgreSQL("{}", "max_slot_wal_keep_size", "5GB")

	t.Log("neither a renewal nor a repeated growth restarts PostgreSQL")
	started := m.asAdmin("SELECT pg_postmaster_start_time()")
	before := m.run(started)
	m.run("ssh 10.0.0.12 sudo cat /etc/patroni/server.pem >old.pem; forgeyard fleet renew\n" +
		"ssh 10.0.0.12 sudo cat /etc/patroni/server.pem >new.pem; ! cmp -s old.pem new.pem")
	m.follow("Grow the fleet")
	for _, host := range allMachines {
		for _, port := range []string{"2379", "5440 -starttls postgres"} {
			const serves = "openssl s_client -connect %s:%s </dev/null | openssl x509 | " +
				"cmp - <(openssl x509 -in new.pem)"
			m.await(fmt.Sprintf(serves, privateAddressOf(host), port))
		}
	}
	m.awaitStandbys()
	require.Equal(t, before, m.run(started))

	t.Log("a setting that needs a restart is named")
	m.run(editSettings("{max_connections: 250}"))
	m.await("forgeyard fleet plan | tr -s ' \n' ' ' | grep 'forgeyard fleet reboot'")
}

func editSettings(settings string) string {
	return "sed -i 's/^settings:.*/settings: " + settings + "/' fleet/postgres/patroni.yaml; forgeyard fleet apply"
}

// setPostgreSQL changes the settings in the fleet's folder, and waits until one of them has a value.
func (m *threeMachines) setPostgreSQL(settings, name, value string) {
	m.run(editSettings(settings))
	m.await(m.asAdmin("SHOW "+name) + " | grep -x " + value)
}

// missWAL simulates a very long outage of a PostgreSQL standby. It powers the standby off, and waits until Patroni
// has dropped it from the member list. It then makes the primary write more WAL than it would keep without a
// replication slot. Member slots have no time to live, so a longer outage would change nothing.
func (m *threeMachines) missWAL(host int, meanwhile func()) {
	m.powerOff(host)
	m.await("ssh 10.0.0.12 sudo " + patronictl + "list >members && ! grep -F " + privateAddressOf(host) + " members")
	// The WAL sender of the standby would delay the checkpoints below.
	const standbysSQL = "SELECT count(*) FROM pg_stat_replication WHERE application_name <> 'forgeyard-log'"
	m.await(m.asAdmin(standbysSQL) + " | grep -x 1")
	m.await("{ forgeyard cluster doctor -o json || true; } | grep -F 'PostgreSQL is missing a standby'")
	meanwhile()
	// Each switch skips the rest of a segment of 16 MB. Skip more than the 128 MB that Patroni keeps for any standby.
	m.run(m.variables + `for _ in $(seq 14); do echo 'CREATE TABLE t (); DROP TABLE t; SELECT pg_switch_wal();'; done |
  psql "$admin" -q -v ON_ERROR_STOP=1 >/dev/null
sleep 12   # Patroni changes slots once in ten seconds, so it has now dropped any that it would drop.
psql "$admin" -c CHECKPOINT -c CHECKPOINT -c 'SELECT slot_name, restart_lsn, wal_status FROM pg_replication_slots'`)
	m.boot(host)
}
