// This file tests and measures the continuous backup on three machines.

//go:build hosts

package hosts

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

const (
	logIsCurrent = "forgeyard env status db/production | tr -s ' \n' ' ' | tee /dev/stderr | " +
		"grep 'stored within five seconds'"
	inStaging = "forgeyard env exec db/staging -- psql -U postgres -Atc "
	// foreignRow is in the fleet's own database, and in that of another application.
	foreignRow = "a-row-of-somebody-else"
)

// loggedFleet is a grown fleet whose visitor keeps ordering.
type loggedFleet struct {
	*threeMachines
	moments []time.Time
}

func TestAnyMomentOutlastsTheLossOfMachines(t *testing.T) {
	t.Parallel()
	m := &loggedFleet{threeMachines: newThreeMachines(newBareLab(t, 11, patroniPackages))}
	m.growWithVisitor()
	m.failOver()
	m.copyMoments()
	m.repairDeletionOnPatroni()
	m.drill()
	m.doWithoutBucket()
	m.restoreInPlace()
	m.loseAllAtOnce()
}

func (m *loggedFleet) growWithVisitor() {
	m.installServer()
	m.visitors = m.startVisitors(1000)
	m.await(logIsCurrent)
	m.noteMoment()
	m.grow()
	m.handOver()
	m.addForeignRows()
}

func (m *loggedFleet) failOver() {
	m.t.Log("a switchover, a power cut of the primary, and one of the receiver's machine")
	m.await(logIsCurrent)
	m.noteMoment()
	m.movePrimary(otherThan(m.primary()))
	m.noteMoment()
	m.awaitStandbys()
	m.cutPower(m.primary())
	m.cutPower(m.receiver())
	ends := regexp.MustCompile(`to ([^\s,]+)`).FindAllStringSubmatch(m.restorable(), -1)
	require.Len(m.t, ends, 2, "one period follows the move")
	require.Greater(m.t, ends[0][1], stamp(m.moments[0].Add(time.Minute)), "the old log went on during the growth")
}

func (m *loggedFleet) drill() {
	said := m.run("forgeyard env backup db/production --drill 2>&1 | tr -s ' \n' ' '")
	require.Contains(m.t, said, "the WAL was replayed")
}

func otherThan(host int) int {
	return allMachines[(slices.Index(allMachines, host)+1)%len(allMachines)]
}

// noteMoment remembers the time of the next order that succeeds, which is the first after any failure.
func (m *loggedFleet) noteMoment() {
	before := len(m.visitors.orders())
	later := m.visitors.awaitMore()[before:]
	first := later[slices.IndexFunc(later, func(o order) bool { return o.stored })]
	m.moments = append(m.moments, first.ended.Add(time.Millisecond))
}

func (m *loggedFleet) restorable() string {
	return strings.TrimSpace(m.run("COLUMNS=1000 forgeyard env status db/production | sed -n 's/^ *any moment//p'"))
}

func (m *loggedFleet) addForeignRows() {
	m.root(m.primary(), `cd /; sudo -u postgres psql -qp 5440 -v ON_ERROR_STOP=1 <<'E'
CREATE ROLE blog; CREATE DATABASE blog OWNER blog;
\c blog
CREATE TABLE posts AS SELECT '`+foreignRow+`' AS post;
\c forgeyard
CREATE TABLE public.private AS SELECT '`+foreignRow+`' AS secret;
GRANT SELECT ON public.private TO forgeyard_owner;
E`)
}

// receiver returns the machine whose actor tree has the receiver.
func (m *loggedFleet) receiver() int {
	for _, host := range allMachines {
		ask := fmt.Sprintf("forgeyard actors --endpoint https://%s:7480", machineNames[host])
		if strings.Contains(m.run(ask), "fleet-log") {
			return host
		}
	}
	require.FailNow(m.t, "no daemon shows the receiver")
	return 0
}

func (m *loggedFleet) cutPower(host int) {
	m.visitors.sendTo(otherThan(host))
	m.noteMoment()
	m.powerOff(host)
	m.visitors.awaitMore()
	m.noteMoment()
	m.await(logIsCurrent)
	m.boot(host)
	m.awaitStandbys()
	m.requireServing("first", host)
	m.await(logIsCurrent)
}

func stamp(at time.Time) string { return at.UTC().Format("2006-01-02T15:04:05.000Z") }

// requireOrdersOf requires the orders that were acknowledged by a time, and none that was placed after it.
func (m *loggedFleet) requireOrdersOf(at time.Time, rows []string) {
	for _, o := range m.visitors.orders() {
		if o.stored && o.ended.Before(at) {
			require.Contains(m.t, rows, o.id, "at %s", stamp(at))
		} else if o.began.After(at) {
			require.NotContains(m.t, rows, o.id, "at %s", stamp(at))
		}
	}
}

func (m *loggedFleet) copyMoments() {
	m.t.Log("each moment has exactly its orders, also one from before the move")
	makeCopy := regexp.MustCompile("first run `(.+?)`, and then `(.+?)`").FindStringSubmatch(m.page("bad-day"))
	m.run(makeCopy[1] + "\necho MAIL_KEY=for-tests >staging/secrets/shop-staging.env\n" + makeCopy[2])
	for _, at := range m.moments {
		began := time.Now()
		m.run("forgeyard env restore db/staging --from db/production --yes --at " + stamp(at))
		m.t.Logf("figure: a moment took %.1f s", time.Since(began).Seconds())
		m.requireOrdersOf(at, strings.Fields(m.run(inStaging+"'SELECT id FROM orders' 2>/dev/null")))
	}
	for _, host := range allMachines {
		m.root(host, "! grep -rlsF "+foreignRow+" /var/lib/forgeyard-host; test ! -e /var/lib/forgeyard/backup/replay")
	}
}

func (m *loggedFleet) repairDeletionOnPatroni() {
	m.t.Log("deleted rows come back by the manual, and the later ones stay")
	moment := strings.TrimSpace(m.run("sleep 1; date +%T; sleep 1")) // The manual's times have whole seconds.
	m.query("DELETE FROM orders WHERE id < 1010")
	repair := strings.Replace(m.manual("mistakes", "Copy rows by hand", "sh"),
		"--before 0/4A062E8", "--at '"+moment+"'", 1)
	m.run(strings.Replace(repair, "db/production -- psql -U postgres", "db/production -- psql", 1))
	m.requireRows(m.visitors.awaitMore())
	m.run("staging/remove.sh")
}

func (m *loggedFleet) doWithoutBucket() {
	m.t.Log("without the bucket, commits go on, and the log that the servers keep has a bound")
	m.setPostgreSQL("{max_slot_wal_keep_size: 32MB}", "max_slot_wal_keep_size", "32MB")
	_, port, _ := strings.Cut(bucketAddress, ":")
	for _, host := range allMachines {
		m.root(host, "iptables -I OUTPUT -p tcp --dport "+port+" -j REJECT")
	}
	m.await("forgeyard env status db/production | grep 'safe only up to'")
	first, oldest := len(m.visitors.orders()), m.run(m.asAdmin("SELECT pg_walfile_name(pg_current_wal_lsn())"))
	for range 14 { // Patroni keeps 128 MB for any standby.
		m.run(m.asAdmin("CREATE TABLE t (); DROP TABLE t; SELECT pg_switch_wal()"))
		m.awaitStandbys()
	}
	for _, host := range allMachines {
		m.await(fmt.Sprintf(`%s; ssh 10.0.0.%d 'cd /; sudo -u postgres psql -qp 5440 -c CHECKPOINT
sudo test ! -e /var/lib/postgresql/forgeyard/pg_wal/%s'`, m.asAdmin("CHECKPOINT"), host, strings.TrimSpace(oldest)))
	}
	require.Empty(m.t, failed(m.visitors.awaitMore()[first:]))
	for _, host := range allMachines {
		m.root(host, "iptables -D OUTPUT 1")
	}
	m.awaitFor(6*time.Minute, logIsCurrent)
	require.Equal(m.t, 2, strings.Count(m.restorable(), ", and from"), "the gap is shown")
	m.setPostgreSQL("{}", "max_slot_wal_keep_size", "5GB")
}

func (m *loggedFleet) restoreInPlace() {
	m.t.Log("production goes back to a moment")
	m.noteMoment()
	at := m.moments[len(m.moments)-1]
	m.visitors.awaitMore()
	m.visitors.stop()
	m.run("forgeyard env restore db/production --yes --at " + stamp(at))
	m.saved = strings.Fields(m.query("SELECT id FROM orders"))
	m.requireOrdersOf(at, m.saved)
	m.outside.run(fmt.Sprintf(keepOrdering, 100000, orderFromScripts))
}

func (m *loggedFleet) loseAllAtOnce() {
	m.t.Log("all machines lose their power, and the recovery file brings back all but five seconds")
	m.run("sudo install -m 644 shop.recovery /srv/share")
	m.await(logIsCurrent)
	m.awaitFor(3*time.Minute, "test -z \"$(forgeyard env tasks db/production | grep -E 'running|waiting')\"")
	for since := time.Now(); time.Since(since) < 20*time.Second; { // No snapshot has these orders.
		m.visitors.awaitMore()
	}
	cut := time.Now()
	for _, host := range allMachines {
		m.powerOff(host)
	}
	placed := m.visitors.stop()
	for _, host := range allMachines {
		m.destroy(host)
		m.prepareMachine(host)
	}
	m.lab = m.at(11)
	m.bringPackage()
	said := m.run("cp /srv/share/shop.recovery .\n" + m.commands("When all machines are lost"))
	require.NotContains(m.t, said, "warning")
	m.requireServing("first", allMachines...)
	isRecent := func(o order) bool { return cut.Sub(o.ended) <= 5*time.Second }
	m.requireRows(slices.DeleteFunc(placed, isRecent))
	m.await(logIsCurrent)
}

// BenchmarkPatroniLog compares pgbench with and without the log, and measures an idle fleet for three minutes.
func BenchmarkPatroniLog(b *testing.B) {
	const period = 3 * time.Minute
	m := newThreeMachines(newBareLab(b, 11, patroniPackages))
	m.installServer()
	m.grow()
	m.await(logIsCurrent)
	stored := func() (objects, bytes float64) {
		listing := m.run("curl -sSf --aws-sigv4 aws:amz:us-east-1:s3 -u " + neighbours.BucketKeyID + ":" +
			neighbours.BucketSecret + " 'http://" + bucketAddress + "/backups?list-type=2&prefix=fleet%2Flog%2F'")
		for _, size := range regexp.MustCompile(`<Size>(\d+)`).FindAllStringSubmatch(listing, -1) {
			n, err := strconv.ParseFloat(size[1], 64)
			require.NoError(b, err)
			objects, bytes = objects+1, bytes+n
		}
		return objects, bytes
	}
	m.run("sleep 60") // The backups that follow the growth end meanwhile.
	objects, bytes := stored()
	m.run(fmt.Sprint("sleep ", period.Seconds()))
	moreObjects, moreBytes := stored()
	const periods = float64(24 * time.Hour / period)
	b.ReportMetric((moreObjects-objects)*periods, "idle-requests-a-day")
	b.ReportMetric((moreBytes-bytes)*periods/1e6, "idle-MB-a-day")

	m.run(m.variables + `pgbench -q -i -s 10 "$direct"`)
	rate := func() float64 {
		said := m.run(m.asAdmin("CHECKPOINT") + "; " + m.variables + `pgbench -n -c 4 -T 15 "$direct"`)
		tps, err := strconv.ParseFloat(regexp.MustCompile(`tps = ([\d.]+)`).FindStringSubmatch(said)[1], 64)
		require.NoError(b, err)
		return tps
	}
	var ratios []float64
	for range 3 {
		m.await(m.asAdmin("ALTER ROLE forgeyard_owner REPLICATION") + "; " + logIsCurrent)
		rate() // A base that has become due is taken meanwhile.
		with := rate()
		m.run(m.asAdmin("ALTER ROLE forgeyard_owner NOREPLICATION; SELECT pg_terminate_backend(pid) " +
			"FROM pg_stat_replication WHERE application_name = 'forgeyard-log'"))
		ratios = append(ratios, with/rate())
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[1], "pgbench-x-without")
}
