// This file follows the guide "Three machines, of which any may fail", with Debian's Patroni and etcd.

//go:build hosts

package hosts

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

const (
	patroniPackages = "patroni etcd-server etcd-client python3-etcd haproxy ufw " + serverPackages
	patronictl      = "timeout 60 patronictl -c /etc/patroni/config.yml "
	labWatch        = 2 * time.Second
	// tickTask is a scheduled task that reports each of its starts to a machine outside the fleet, so that a start is counted even while PostgreSQL is down.
	tickTask = `tasks: {tick: {run: "wget -qO- --post-data $FORGEYARD_HOST ` + receivers + `/tick", cron: "* * * * *", timeout: 10s}}` + "\ndrain: 5s\n"
)

var (
	allMachines  = []int{11, 12, 13}
	machineNames = map[int]string{11: serverName, 12: "second.example.org", 13: "third.example.org"}
)

// threeMachines is the lab for the three-machine guide. The first operator's shell is on the first server, and the second operator's is on a machine outside
// the fleet.
type threeMachines struct {
	*oneServer
	variables string // shell variables and functions from the guide, needed by later scripts
	visitors  visitors
	managed   bool // PostgreSQL is a managed service, and not Patroni
}

// This test does not run in parallel, because it reports timings.
func TestAnyOfThreeMachinesMayFail(t *testing.T) {
	m := newThreeMachines(newBareLab(t, 11, patroniPackages))
	m.useNode()
	m.closeFirewall(11)
	m.install()
	m.run(m.guide("Back up"))
	m.drill()
	m.run(m.manual("ci", "A token for the job", "sh"))

	m.visitors = m.startVisitors(1000)
	m.follow("Send visitors to all machines") // Set up the load balancer first, so that the visitors' traffic passes through it while machines are added.
	m.balance(11)
	m.pointDomainsAtBalancer()
	m.outside.await(visit + "/up")
	m.visitors.sendTo(outside)
	m.setUpPatroni()
	m.grow()
	m.backUpPatroni()
	m.requireDumpHidesPassword()
	m.run("forgeyard env tasks patroni/production --run certificate --wait")
	m.requireFrameworksStoreRows()
	m.measureHop()
	m.run("cat >>service.yaml <<'E'\n" + tickTask + "E\n" +
		"sudo install -m 644 shop-ci.token fleet/pki/api-ca.crt service.yaml shop.recovery /srv/share; sudo cp -r patroni /srv/share")
	m.lab = m.outside
	m.run("cp -r /srv/share/shop.recovery .; sudo cp -r /srv/share/patroni .; sudo chown -R installer: patroni")
	m.follow("A second operator")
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
	m.run("forgeyard env backup database/production --drill")
}

// The test's PostgreSQL server imitates a managed database service. Its certificate comes from a
// private CA, and the schema "public" belongs to the hosting provider.
func TestStartWithThreeMachines(t *testing.T) {
	m := newThreeMachines(newLab(t, patroniPackages))
	m.managed = true
	m.giveSchemaToProvider()
	m.useNode()
	m.run("sudo install -m 644 db.crt /srv/share")
	m.root(outside, `cd $(mktemp -d); cp /srv/share/db.crt .; printf 'FROM localhost/shop:ci\nCOPY db.crt /etc/\n' | podman build -q -t localhost/shop:ci -f - .
cd /srv/share; rm shop.tar; podman save -q -o shop.tar localhost/shop:ci; chmod 644 shop.tar`)
	m.variables = m.commands("A managed service") + m.blockAfter("availability", "and name it in the URLs", "sh")
	m.pointDNS(serverName, 11, m.shell, outside)
	for _, host := range allMachines {
		m.prepareMachine(host)
	}
	for _, host := range append([]int{m.shell}, allMachines...) {
		m.root(host, "echo 10.0.0.1 db.example.org >>/etc/hosts")
	}
	m.follow("The application's database")
	m.run(m.variables + m.blockAfter("availability", "as on Azure", "sh"))
	// Also run the guide's commands for rehearsing and then emptying the database. They must leave the privilege to create tables intact.
	m.run(m.variables + m.blockAfter("availability", "and then empty it", "sh"))
	m.startWithThree()
	m.run(m.inLab.Replace(m.manual("recovery", "Back up the fleet", "sh")))
	require.Equal(t, "stored\n", m.outside.run(visit+"/cgi-bin/order?1"))
}

func (m *threeMachines) startWithThree() {
	m.writeFiles("server")
	m.runAppRecipe()
	m.writeFiles("availability")
	if m.managed {
		m.run("sed -i '/# Patroni$/d' production.yaml")
	}
	m.run("cp /srv/share/shop.tar .; cat >service.yaml <<'E'\n" + neighbours.ShopService + "E")
	m.follow("Start with three")
	m.requireServing("first", allMachines...)
}

// giveSchemaToProvider imitates Azure's PostgreSQL. There, a separate role owns the "public" schema of
// new databases, and the administrator is a member of that role.
func (m *threeMachines) giveSchemaToProvider() {
	const script = `cd $LAB/pg; runuser -u postgres -- psql -h $PWD -v ON_ERROR_STOP=1 -d template1 \
		-c 'CREATE ROLE provider ROLE admin' -c 'ALTER SCHEMA public OWNER TO provider'`
	m.must(m.script("hub", "bash", "-euc", script))
}

// newThreeMachines sets up the test of the manual's three-machine guide, including its S3 bucket.
// Unlike in newOneServer, the application has an extra secret and no volume.
func newThreeMachines(l *lab) *threeMachines {
	// This text identifies the guide's settings that already have a `rollout` section. The test setup must not add a second one to them.
	const hasRollout = "hosts: [env=production]\ndomains: [shop.example.org]\nuses: {db: patroni"
	s := newOneServer(l,
		"endpoint=s3.example.org", "endpoint=10.0.0.1:9000&insecure=true",
		"grep AWS_", useLabAuthority+"grep AWS_",
		hasRollout, hasRollout,
		"{absent: 1,", fmt.Sprintf("{absent: 1, watch: %s,", labWatch),
	)
	s.withoutVolume = true
	s.root(outside, "systemctl stop etcd postgresql; cp /srv/www/cgi-bin/{hook,tick}")
	s.run("curl -sSf -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u " + neighbours.BucketKeyID + ":" + neighbours.BucketSecret + " http://" + bucketAddress + "/store")
	return &threeMachines{oneServer: s}
}

// availabilityGuide finds a heading in the manual's pages about three-machine setups, and returns the commands under it.
func (l *lab) availabilityGuide(heading string) string {
	for _, page := range []string{"patroni", "availability-operations"} {
		if strings.Contains(l.page(page), "## "+heading+"\n") {
			return l.manual(page, heading, "sh")
		}
	}
	return l.manual("availability", heading, "sh")
}

func (m *threeMachines) commands(heading string) string {
	script := m.availabilityGuide(heading)
	if m.managed {
		script = regexp.MustCompile(`.*# Patroni\n`).ReplaceAllString(script, "")
	}
	return m.inLab.Replace(script)
}

func (m *threeMachines) follow(heading string) string {
	return m.run(m.variables + m.commands(heading))
}

func (m *threeMachines) endpoints() []string {
	return []string{machineNames[11], machineNames[12], machineNames[13]}
}

func (m *threeMachines) prepareMachine(host int) {
	m.boot(host)
	m.pointDNS(serverName, 11, host)
	m.root(host, labPodman+"\ncat /srv/share/pebble.crt >>/etc/ssl/certs/ca-certificates.crt")
	m.closeFirewall(host)
}

// closeFirewall denies everything that the guide does not open.
func (m *threeMachines) closeFirewall(host int) {
	m.root(host, neighbours.Firewall(m.commands("Open the ports")))
}

func (m *threeMachines) setUpPatroni() {
	m.root(11, "systemctl start ssh")
	m.prepareMachine(12)
	m.prepareMachine(13)
	m.writeFiles("availability")
	m.installPatroni()
}

func (m *threeMachines) installPatroni() {
	m.follow("Install Patroni")
	m.variables = strings.Join(regexp.MustCompile(`(?m)^(\w+=|\. ).*\n`).FindAllString(m.commands("Install Patroni"), -1), "")
	m.follow("The application's database")
}

func (m *threeMachines) grow() {
	all := m.commands("Switch") + m.commands("Move the fleet") + m.commands("Add two machines")
	require.LessOrEqual(m.t, strings.Count(all, "\n"), 12, "commands")
	require.NotContains(m.t, all, "sed ")

	m.follow("Rehearse")
	m.run(m.variables + m.blockAfter("availability", "and then empty it", "sh"))
	began := time.Now()
	m.follow("Switch")
	copied := time.Now()
	m.run(m.variables + regexp.MustCompile(`forgeyard fleet restore.*`).FindString(m.commands("Move the fleet")) + " --dry-run")
	m.refuses(m.variables+"forgeyard fleet restore shop.recovery --dry-run --cas 's3://typo?endpoint=10.0.0.1:9000&insecure=true'", "create the bucket")
	m.follow("Move the fleet")
	// Delete the old data, so that the new hosts must get the application's release from the bucket.
	m.root(11, "systemctl stop postgresql@17-main; rm -r /var/lib/forgeyard-store")
	m.follow("Add two machines")
	m.requireServing("first", allMachines...)
	m.balance(allMachines...)
	m.run("forgeyard gc run; forgeyard env delete db/production --yes")

	orders := m.visitors.awaitMore()
	m.requireRows(orders)
	for _, o := range failed(orders) {
		require.True(m.t, o.ended.After(began) && o.began.Before(copied), "%+v has failed outside the copy from %s to %s", o, began, copied)
	}
	m.t.Logf("figure: the step that copies the application's data took %.1f s", copied.Sub(began).Seconds())
}

func (m *threeMachines) requireNoSinglePoint() {
	m.awaitFor(3*time.Minute, "forgeyard cluster doctor")
	forecasts := m.follow("Drill")
	assert.NotRegexp(m.t, "FY-CHECK-070|FY-SVC-03[345]|would FAIL", forecasts)
	for _, environment := range []string{"patroni/production", "shop/production"} {
		assert.GreaterOrEqual(m.t, strings.Count(forecasts, environment), len(allMachines), "each forecast names %s", environment)
	}
}

func (m *threeMachines) query(sql string) string {
	return strings.TrimSpace(m.root(m.shell, "cd ~installer\n"+m.variables+`psql "$direct" -Atc "`+sql+`"`))
}

func (m *threeMachines) primary() int {
	host, err := strconv.Atoi(m.query("SELECT split_part(host(inet_server_addr()), '.', 4)"))
	require.NoError(m.t, err)
	return host
}

// place moves Raft's leader and PostgreSQL's primary to the given machines.
func (m *threeMachines) place(leader, primary int) {
	if m.primary() != primary {
		m.t.Log(m.root(primary, fmt.Sprintf("%s switchover --force --candidate 10.0.0.%d", patronictl, primary)))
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
	m.run("forgeyard fleet backup; forgeyard env backup database/production")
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

func visitAt(host int) string {
	return fmt.Sprintf("%s/up --resolve shop.example.org:443:10.0.0.%d", visit, host)
}

func (m *threeMachines) requireServing(version string, hosts ...int) {
	for _, host := range hosts {
		m.outside.awaitFor(4*time.Minute, visitAt(host)+" | grep -x "+version)
	}
}

func (m *threeMachines) requireRows(orders []order) {
	require.Subset(m.t, strings.Fields(m.query("SELECT id FROM orders")), append(acknowledged(orders), m.saved...))
}

func (m *threeMachines) replaceFirstServer() {
	m.t.Log("the first server is lost for good, and with it the first operator's folder")
	m.powerOff(11)
	require.NoError(m.t, os.RemoveAll(filepath.Join(m.dir, "hosts", "11")))
	m.prepareMachine(11)
	m.visitors.awaitMore()
	m.await("forgeyard host list | grep " + serverName + " | grep absent")
	m.follow("Replace a machine")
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
