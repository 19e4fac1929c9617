//go:build e2e

// This file measures the journal of files, and compares it with Litestream on the same writes.

package services

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/farbucket"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
)

// rowWriter changes random rows of some databases in turn, each in a transaction. Its arguments are the number of rows
// to change, and the pause after each. It prints the rate, and the slowest hundredth in milliseconds.
const rowWriter = `import random, sqlite3, sys, time
count, pause, took = int(sys.argv[1]), float(sys.argv[2]), []
all = [sqlite3.connect(path, isolation_level=None, timeout=60) for path in sys.argv[3:]]
for db in all: db.execute("PRAGMA synchronous = NORMAL")
rows, start = all[0].execute("SELECT max(id) FROM orders").fetchone()[0], time.time()
for n in range(count):
    values = (random.randbytes(50).hex(), random.randint(1, rows))
    for db in all:
        began = time.time()
        db.execute("UPDATE orders SET note = ? || substr(note, 101) WHERE id = ?", values)
        took.append(time.time() - began)
    if pause: time.sleep(max(0, start + (n + 1) * pause - time.time()))
print(count / (time.time() - start), sorted(took)[len(took) * 99 // 100] * 1000)
`

// recorders returns the helpers of the journal, with the processes that confine and supervise them.
func (m *journalTeam) recorders() (pids []int) {
	all, err := procfs.AllProcs()
	require.NoError(m.t, err)
	for _, p := range all {
		args, _ := p.CmdLine()
		if stat, err := p.Stat(); err == nil &&
			strings.Contains(strings.Join(args, " "), "--forgeyard-journal-at-init") {
			pids = append(pids, p.PID, stat.PPID)
		}
	}
	require.NotEmpty(m.t, pids)
	return slices.Compact(slices.Sorted(slices.Values(pids)))
}

func cpuOfAll(pids ...int) func() time.Duration {
	return func() (sum time.Duration) {
		for _, pid := range pids {
			sum += cpuOf(pid)
		}
		return sum
	}
}

func (m *journalTeam) stored(part string) (bytes float64) {
	for _, size := range m.objects(part) {
		bytes += float64(size)
	}
	return bytes
}

// BenchmarkJournalOfSQLite changes 20 rows a second for FORGEYARD_BENCH_SECONDS, and scales that to an hour.
func BenchmarkJournalOfSQLite(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, _ *runtimes.Runtime) {
		for size := range strings.FieldsSeq(cmp.Or(os.Getenv("FORGEYARD_BENCH_MB"), "50 500 5000")) {
			compareWithLitestream(b, size)
		}
	}, runtimes.Podman)
}

func compareWithLitestream(b *testing.B, megabytes string) {
	seconds, err := strconv.Atoi(cmp.Or(os.Getenv("FORGEYARD_BENCH_SECONDS"), "330"))
	require.NoError(b, err)
	cache, _ := os.UserCacheDir()
	m, litestream := newJournalTeam(b), filepath.Join(cache, "forgeyard/conda/litestream/bin/litestream")
	m.patience = time.Hour
	defer m.sh("forgeyard env stop " + production + " --yes --wait; rm -rf twin* .twin* " + m.folder + "/*/*/db")
	report := func(name string, ours, theirs float64) {
		b.ReportMetric(ours, megabytes+"MB-"+name)
		b.ReportMetric(theirs, megabytes+"MB-litestream-"+name)
		b.ReportMetric(ours/theirs, megabytes+"MB-x-"+name)
	}
	db := m.folder + "/volumes/storage/db"
	m.inside("sqlite3 db 'PRAGMA synchronous = OFF; INSERT INTO orders SELECT value, hex(randomblob(150)) || " +
		"printf(\"%.700c\", \"x\") FROM generate_series(1, " + megabytes + "000); PRAGMA wal_checkpoint(TRUNCATE)'")
	m.sh("cp " + db + " twin")
	m.write("writer.py", rowWriter)
	write := func(rows int, pause float64, databases string) (rate, slowest float64) {
		_, err := fmt.Sscan(m.sh(fmt.Sprint("python3 writer.py ", rows, " ", pause, " ", databases)), &rate, &slowest)
		require.NoError(b, err)
		return rate, slowest
	}
	m.run("env", "backup", production, "--init")
	config := m.write("litestream.yml",
		fmt.Sprintf("dbs: [{path: %s/twin, replica: {type: s3, bucket: %s, path: twin, "+
			"endpoint: 'http://%s', region: us-east-1, access-key-id: %s, secret-access-key: %s}}]",
			m.dir, m.bucket.Name, m.proxy.Addr, miniotest.AccessKey, miniotest.SecretKey))
	peer := exec.Command(litestream, "replicate", "-config", config)
	peer.Env = []string{} // It does not start with AWS_CA_BUNDLE.
	require.NoError(b, peer.Start())
	defer func() { _, _ = peer.Process.Kill(), peer.Wait() }()
	ourCPU, theirCPU := cpuOfAll(append(m.recorders(), m.Hosts()[0].Keeper.PID())...), cpuOfAll(peer.Process.Pid)
	settle := func() {
		for cores(2*time.Second, theirCPU) > 0.05 || len(m.objects("twin/")) == 0 {
		}
		m.awaitSafety()
	}
	settle()

	// Litestream's compactions and snapshots copy the whole database too. Those objects count as little as our bases
	// do.
	size, _ := strconv.ParseInt(megabytes, 10, 64)
	theirs := map[string]int64{}
	theirBytes := func() (bytes float64) {
		for name, n := range m.objects("twin/") {
			theirs[name] = n
		}
		for _, n := range theirs {
			if n < size*100_000 {
				bytes += float64(n)
			}
		}
		return bytes
	}
	bytes, peerBytes, cpu, peerCPU := m.stored("/log/"), theirBytes(), ourCPU(), theirCPU()
	write(20*seconds, 0.05, db+" twin")
	perHour, percent := 3600/float64(seconds)/1e6, 100/float64(seconds)
	report("cpu-%", (ourCPU()-cpu).Seconds()*percent, (theirCPU()-peerCPU).Seconds()*percent)
	report("MB/h", (m.stored("/log/")-bytes)*perHour, (theirBytes()-peerBytes)*perHour)

	rest := max(72_000-20*seconds, 20_000) // of an hour's rows
	rate, slowest := write(rest, 0, db)
	settle()
	peerRate, peerSlowest := write(rest, 0, "twin")
	settle()
	report("rows/s", rate, peerRate)
	report("p99-ms", slowest, peerSlowest)

	m.setCopy()
	at := time.Now().Format(time.RFC3339Nano)
	m.inside("touch later")
	m.awaitSafety()
	began := time.Now()
	m.run("env", "restore", "shop/staging", "--from", production, "--at", at, "--yes")
	ours := time.Since(began)
	m.sh("env -i " + litestream + " restore -config " + config + " -o twin-back " + m.dir + "/twin; sync twin-back")
	report("restore-s", ours.Seconds(), (time.Since(began) - ours).Seconds())
	b.Log(m.sh("forgeyard env history shop/staging -o json | jq -c '.rollouts[0] | [.requested_at, .phases]'"))
	m.sh("forgeyard env stop shop/staging --yes --wait; forgeyard env delete shop/staging --yes")
}

// BenchmarkJournalOfManyFiles has 200,000 files in one folder.
func BenchmarkJournalOfManyFiles(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, _ *runtimes.Runtime) {
		m := newJournalTeam(b)
		keeper := m.Hosts()[0].Keeper.PID()
		m.inside("mkdir photos; cd photos; seq 200000 | xargs touch")
		before := cores(20*time.Second, cpuOfAll(keeper))
		m.run("env", "backup", production, "--init")
		m.awaitSafety()
		recorders := m.recorders()
		b.ReportMetric(100*(cores(40*time.Second, cpuOfAll(append(recorders, keeper)...))-before), "idle-%")
		b.ReportMetric(peakMiB(b, slices.Max(recorders)), "recorder-MiB")

		const size = 10_000
		bytes := m.stored("")
		m.inside(fmt.Sprint("head -c ", size, " /dev/urandom >photos/new"))
		m.awaitSafety()
		b.ReportMetric(m.stored("")-bytes-size, "overhead-B")

		m.proxy.Set(farbucket.Behavior{Refuses: true})
		m.inside("touch first")
		m.await("the bucket is missed", func() bool { return !m.log().Current })
		memory := peakMiB(b, keeper)
		m.inside("for n in $(seq 20); do head -c 50000000 /dev/urandom >film-$n; sleep 1; done")
		b.ReportMetric(peakMiB(b, keeper)-memory, "outage-growth-MiB")
	}, runtimes.Podman)
}
