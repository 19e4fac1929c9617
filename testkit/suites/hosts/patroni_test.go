// This file tests the Patroni recipe on its own, without a Forgeyard fleet. It covers a machine that
// gets its IP address late, long outages of a machine, and the server certificate.

//go:build hosts

package hosts

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

func TestPatroniRecipeSurvivesALateAddressAndLongAbsences(t *testing.T) {
	t.Parallel()
	l := newBareLab(t, operator, patroniPackages)
	guide := l.availabilityGuide
	l.boot(allMachines...)
	for _, host := range allMachines {
		l.root(host, neighbours.Firewall(guide("Open the ports")))
	}
	l.run(guide("Install Patroni") + guide("The application's database"))
	l.refuses("patroni/install.sh replace 10.0.0.13", "it is not a new machine")
	// Ignore a failure of the switchover, because 10.0.0.11 may already be the primary.
	l.run("ssh 10.0.0.12 sudo " + patronictl + "switchover --force --candidate 10.0.0.11 || true")
	l.awaitStandbys()

	t.Log("etcd and Patroni start although their address comes late")
	l.root(13, `systemctl stop patroni etcd; ip address del 10.0.0.13/24 dev eth0; systemctl start --no-block etcd patroni
until [ $(systemctl show --value -p NRestarts etcd) -gt 0 ]; do sleep .5; done; ip address add 10.0.0.13/24 dev eth0`)
	l.awaitStandbys()
	l.await("ssh 10.0.0.13 systemctl is-active etcd")

	t.Log("a standby catches up after Patroni has forgotten it, and after a switchover")
	l.missWAL(13, func() {
		l.run("ssh 10.0.0.12 sudo " + patronictl + "switchover --force --candidate 10.0.0.12")
		l.awaitStreaming(1)
	})
	l.awaitStandbys()

	t.Log("the WAL that is kept for it has a bound, beyond which the guide's command helps")
	l.run("ssh 10.0.0.12 sudo " + patronictl + "edit-config -q --force -p max_slot_wal_keep_size=32MB")
	l.await(`. patroni/env; psql "$admin" -Atc 'SHOW max_slot_wal_keep_size' | grep -x 32MB`)
	l.missWAL(13, func() {})
	l.await("ssh 10.0.0.13 sudo journalctl -b -u patroni | grep -E 'already been removed|invalidated'")
	l.run(guide("A standby that was off for long"))
	l.awaitStandbys()

	t.Log("the certificate's check warns in time, and neither a renewal nor a repeated installation restarts anything")
	l.run("patroni/proxy/check-certificate.sh")
	l.refuses("patroni/proxy/check-certificate.sh 4000", "the certificate of 10.0.0.11 expires on")
	const started = `. patroni/env; psql "$admin" -Atc 'SELECT pg_postmaster_start_time()'`
	before := l.run(started)
	require.Contains(t, l.run("patroni/install.sh new"), "10.0.0.13 is set up already")
	l.run(guide("Renew the certificate"))
	for _, host := range allMachines {
		for _, port := range []string{"2379", "5440 -starttls postgres"} {
			l.await(fmt.Sprintf(`openssl s_client -connect %s:%s </dev/null | openssl x509 | cmp - <(openssl x509 -in patroni/secrets/server.pem)`,
				addressOf(host), port))
		}
	}
	l.awaitStandbys()
	require.Equal(t, before, l.run(started))
}

func (l *lab) awaitStandbys() { l.awaitStreaming(len(allMachines) - 1) }

func (l *lab) awaitStreaming(standbys int) {
	l.t.Helper()
	l.awaitFor(4*time.Minute, fmt.Sprintf("ssh 10.0.0.12 sudo %slist | tee /dev/stderr | grep -c 'Quorum Standby.*streaming' | grep -x %d", patronictl, standbys))
}

// missWAL simulates a very long outage of a PostgreSQL standby. It powers the standby off, and waits until Patroni
// has dropped it from the member list. It then makes the primary write more WAL than it would keep without a
// replication slot. The recipe gives member slots no time to live, so a longer outage would change nothing.
func (l *lab) missWAL(host int, meanwhile func()) {
	l.powerOff(host)
	l.await(fmt.Sprintf("ssh 10.0.0.12 sudo %slist >members && ! grep -F %s members", patronictl, addressOf(host)))
	// Wait until PostgreSQL has stopped replicating to the powered-off standby. Its WAL sender would delay the checkpoints below.
	l.await(`. patroni/env; psql "$admin" -Atc 'SELECT count(*) FROM pg_stat_replication' | grep -x 1`)
	meanwhile()
	// Each pg_switch_wal call skips the rest of a 16 MB WAL segment. Skip more than the 128 MB that Patroni keeps for any standby.
	l.run(`. patroni/env
for _ in $(seq 14); do echo 'CREATE TABLE t (); DROP TABLE t; SELECT pg_switch_wal();'; done | psql "$admin" -q -v ON_ERROR_STOP=1 >/dev/null
sleep 12   # Patroni changes slots once in ten seconds, so it has now dropped any that it would drop.
psql "$admin" -c CHECKPOINT -c CHECKPOINT -c 'SELECT slot_name, restart_lsn, wal_status FROM pg_replication_slots'`)
	l.boot(host)
}
