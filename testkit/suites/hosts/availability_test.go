// This file cuts the power of each of three machines, and grows a server with a managed PostgreSQL.

//go:build hosts

package hosts

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// tickTask is a scheduled task that reports each of its starts to a machine outside the fleet, so that a start is
// counted even while PostgreSQL is down.
const tickTask = `tasks: {tick: {run: "wget -qO- --post-data $FORGEYARD_HOST ` + receivers +
	`/tick", cron: "* * * * *", timeout: 10s}}` + "\ndrain: 5s\n"

// This test does not run in parallel, because it reports timings.
func TestAnyOfThreeMachinesMayFail(t *testing.T) {
	m := newThreeMachines(newBareLab(t, 11, patroniPackages))
	m.installServer()
	m.run(m.manual("ci", "A token for the job", "sh"))
	m.grow()
	m.balance(allMachines...)
	m.pointDomainsAtBalancer()
	m.outside.await(visit + "/up")
	m.visitors = m.startVisitors(1000)
	m.visitors.sendTo(outside)
	m.requireDumpHidesPassword()
	m.requireFrameworksStoreRows()
	m.measureHop()
	m.run("cat >>service.yaml <<'E'\n" + tickTask + "E\n" +
		"sudo install -m 644 shop-ci.token fleet/pki/api-ca.crt service.yaml /srv/share")
	m.handOver()
	m.requireNoSinglePoint()
	m.runJob("grown", m.githubJob(m.endpoints()...))

	m.visitors.overlap()
	t.Log("the first server is Raft's leader and PostgreSQL's primary, and the first in every list")
	m.place(11, 11)
	m.cutPower(11)
	t.Log("the second machine is only Raft's leader")
	m.place(12, 11)
	m.cutPower(12)
	t.Log("the third machine is only PostgreSQL's primary, after a planned switchover")
	m.place(11, 13)
	m.cutPower(13)

	m.replaceFirstServer()
	m.requireRows(m.visitors.stop())
	m.awaitFor(time.Minute, m.variables+`test $(psql "$direct" -Atc 'SELECT count(*) FROM orders WHERE NOT confirmed') = 0`)
	m.requireTicksOnce()
	m.run("forgeyard env backup db/production --drill")
}

// The test's PostgreSQL server imitates a managed database service. Its certificate comes from a
// private CA, and the schema "public" belongs to the hosting provider.
func TestGrowthWithAManagedServer(t *testing.T) {
	t.Parallel()
	m := newThreeMachines(newBareLab(t, 11, patroniPackages))
	managed := m.startManaged(provider)
	m.root(provider, becomeEmpty)
	m.useNode()
	m.run("cp /srv/share/provider.pem db.crt")
	m.root(outside, `cd $(mktemp -d); cp /srv/share/provider.pem db.crt
printf 'FROM localhost/shop:ci\nCOPY db.crt /etc/\n' | podman build -q -t localhost/shop:ci -f - .
cd /srv/share; rm shop.tar; podman save -q -o shop.tar localhost/shop:ci; chmod 644 shop.tar`)
	m.install()
	m.run(m.guide("Back up"))
	m.prepareMachine(12)
	m.prepareMachine(13)
	for _, host := range allMachines {
		m.root(host, "echo "+addressOf(provider)+" db.example.org >>/etc/hosts")
	}
	m.visitors = m.startVisitors(1000)

	// These are the additions of the reference for a private authority.
	const trusting = " --authority db.crt --app-options 'sslmode=verify-full&sslrootcert=/etc/db.crt'"
	commands := strings.NewReplacer(
		"sslmode=require'", "sslmode=verify-full&sslrootcert=/home/installer/db.crt'",
		"db/production", "db/production"+trusting,
	).Replace(m.commands("With a managed PostgreSQL"))
	m.addPrintedRules(commands)
	m.run(commands)
	m.requireServing("first", allMachines...)
	m.run("test ! -e /etc/patroni; sudo systemctl stop postgresql; forgeyard fleet backup; forgeyard cluster doctor")
	m.visitors.awaitMore()
	stored := acknowledged(m.visitors.stop())
	require.Subset(t, strings.Fields(m.outside.run(visit+"/cgi-bin/orders")), stored)
	managed.requireNeighbourUntouched()
}

// becomeEmpty leaves a managed server with only an administrator, who is no superuser. As in Azure's PostgreSQL,
// a separate role owns the schema "public" of new databases, and the administrator is a member of that role.
const becomeEmpty = `localedef -i en_US -f UTF-8 en_US.UTF-8; systemctl restart postgresql@17-main
cd /; until pg_isready -q; do sleep .2; done; runuser -u postgres -- psql -v ON_ERROR_STOP=1 -d template1 <<'E'
DROP DATABASE shop; DROP ROLE shop;
CREATE ROLE admin LOGIN CREATEROLE CREATEDB PASSWORD 'PASSWORD';
CREATE ROLE provider ROLE admin; ALTER SCHEMA public OWNER TO provider;
E`

func (m *threeMachines) requireNoSinglePoint() {
	m.awaitFor(3*time.Minute, "forgeyard cluster doctor")
	forecasts := m.follow("Drill")
	assert.NotRegexp(m.t, "FY-CHECK-070|FY-SVC-03[345]|would FAIL", forecasts)
	assert.GreaterOrEqual(m.t, strings.Count(forecasts, "shop/production"), len(allMachines), "each forecast names it")
}

// place moves Raft's leader and PostgreSQL's primary to the given machines.
func (m *threeMachines) place(leader, primary int) {
	if m.movePrimary(primary) {
		m.reportFirstWrite("the switchover")
		m.runJob(fmt.Sprint("switched-", time.Now().Unix()), m.githubJob(m.endpoints()...))
		m.awaitStandbys()
	}
	leads := "forgeyard cluster status | grep -E '^ *leader +" + machineNames[leader] + "'"
	m.await(leads + " || { forgeyard cluster transfer-leader " + machineNames[leader] + " --yes; false; }")
	m.await(healthy)
	m.visitors.awaitMore()
	m.run(leads)
	require.Equal(m.t, primary, m.primary())
}

// cutPower powers off a machine, and starts the CI job at the same moment. The fleet must cope by
// itself: the test makes no repairs until the machine is back.
func (m *threeMachines) cutPower(host int) {
	others := slices.DeleteFunc(slices.Clone(allMachines), func(other int) bool { return other == host })
	version, before := fmt.Sprint("without-", host), strings.TrimSpace(m.run(visitAt(host)))
	wasPrimary := m.primary() == host
	m.root(outside, m.build(version)+": >/srv/hook")

	cut := time.Now()
	m.powerOff(host)
	for _, other := range others {
		require.Equal(m.t, before+"\n", m.run(visitAt(other)))
	}
	m.ship(m.githubJob(m.endpoints()...))
	shipped, failover := time.Since(cut), time.Duration(0)
	if wasPrimary {
		failover = m.promotedAt().Sub(cut)
		require.Positive(m.t, failover)
		m.reportFirstWrite("the power cut")
	}
	m.t.Logf("figure: without %s, the job has shipped %.1f s after the cut, which is %.1f s beyond the watch and Patroni's failover of %.1f s",
		machineNames[host], shipped.Seconds(), (shipped - failover - labWatch).Seconds(), failover.Seconds())

	m.requireServing(version, others...)
	m.requireRows(m.visitors.awaitMore())
	ticks := m.ticks()
	m.run("forgeyard fleet backup; forgeyard env backup db/production")
	m.awaitFor(3*time.Minute, fmt.Sprintf("test $(wc -l </srv/tick) -gt %d", ticks))
	m.awaitFor(3*time.Minute, "sed 's/\u2060//g; s|https://[^ ]*||g' /srv/hook | grep -F "+machineNames[host])
	m.run("cat /srv/hook; forgeyard cluster status || true; forgeyard cluster doctor || true")

	m.boot(host)
	m.requireBack(version)
	m.requireProxyStartedFirst(host)
}

// promotedAt returns when the present primary began to accept writes.
func (m *threeMachines) promotedAt() time.Time {
	line := m.root(m.primary(), "journalctl -b -u patroni -o short-unix | grep 'is ready to accept connections' | tail -n 1")
	var seconds float64
	_, err := fmt.Sscan(line, &seconds)
	require.NoError(m.t, err, line)
	return time.UnixMilli(int64(seconds * 1000))
}

func (m *threeMachines) requireBack(version string) {
	m.requireServing(version, allMachines...)
	m.awaitStandbys()
	m.await(healthy)
	m.visitors.awaitMore()
}

func (m *threeMachines) replaceFirstServer() {
	m.t.Log("the first server is lost for good, and with it the first operator's folder")
	m.destroy(11)
	m.prepareMachine(11)
	m.visitors.awaitMore()
	m.await(strings.TrimSpace(m.replacement(11)) + " --dry-run")
	m.run(m.replacement(11))
	m.requireBack("without-13")
	m.requireProxyStartedFirst(11)
	require.Equal(m.t, "stored\n", m.run(visit+"/cgi-bin/order?11 --resolve shop.example.org:443:10.0.0.11"))
	m.runJob("replaced", m.gitlabJob(m.endpoints()...))
	m.requireNoSinglePoint()
}

func (m *threeMachines) ticks() int {
	return strings.Count(m.root(outside, "touch /srv/tick; cat /srv/tick"), "\n")
}

// requireTicksOnce asserts that the scheduled task ran once for each due time. It compares the fleet's
// record of the task's starts with the starts that were observed from outside the fleet.
func (m *threeMachines) requireTicksOnce() {
	seen := m.ticks()
	var list model.CommandList
	require.NoError(m.t, json.Unmarshal([]byte(m.run("forgeyard env tasks shop/production tick --limit 200 -o json")), &list))
	started := map[int64]bool{}
	for _, start := range list.Commands {
		if start.Host != "" {
			require.False(m.t, started[start.DueAt.Unix()], "two starts for %s", start.DueAt)
			started[start.DueAt.Unix()] = true
		}
	}
	require.LessOrEqual(m.t, seen, len(started))
}
