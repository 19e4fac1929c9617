//go:build e2e

// This file measures a backup, a move and a restore of 2 GB, beside the same work with restic by hand.

package services

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
)

const (
	// filesVariable names the environment variable that overrides the number of files, for a quick check of the benchmark itself.
	filesVariable = "FORGEYARD_BENCH_FILES"
	uploadSize    = 100_000
	// The benchmark modifies one in every changeEvery files between two backups.
	changeEvery = 100
	// handAddress is the address of the manually started server. It is free, because the benchmark has its own network namespace.
	handAddress = "127.0.0.1:8099"
)

// backupBench has two repositories in one bucket. Forgeyard and a manually run restic back up the same volume, each to its own repository.
type backupBench struct {
	backupTeam
	b       *testing.B
	bucket  miniotest.Bucket
	files   int
	random  *rand.ChaCha8
	changes int
	seconds map[string][]float64
}

// BenchmarkBackup measures an environment's backups. It uses the container runtime's test setup only
// for its namespaces. They let the keepers run with --users, as in a real installation.
func BenchmarkBackup(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, _ *runtimes.Runtime) {
		m := newBackupBench(b)
		m.byHand("restic init")
		// Copy the restic repository, so that Forgeyard and plain restic use the same key. Separate keys could
		// take different times to derive, because restic calibrates that cost by timing the machine.
		m.bucket.Copy(b, "hand/", "fleet/")
		m.run("env", "backup", production, "--init")
		m.rollout("restore", "--yes")
		b.ReportMetric(m.keeperMiB(), "keeper-empty-MiB")

		m.writeUploads(0, 1, 24*time.Hour)
		m.run("env", "backup", production)
		m.byHand("restic backup " + m.uploads(0))
		m.measureBackups()
		m.measureMove()
		m.measureRestores()

		for name := range m.seconds {
			b.ReportMetric(m.median(name), name+"-s")
		}
		for _, name := range []string{"backup", "downtime", "restore"} {
			b.ReportMetric(m.median(name)/m.median(name+"-by-hand"), name+"-x-by-hand")
		}
		b.ReportMetric(m.keeperMiB(), "keeper-MiB")
		b.Log("seconds of each round: ", m.seconds)
	}, runtimes.Podman)
}

// newBackupBench starts a service that serves its volume, on the first of two hosts.
func newBackupBench(b *testing.B) *backupBench {
	files, err := strconv.Atoi(cmp.Or(os.Getenv(filesVariable), "20000"))
	require.NoError(b, err, filesVariable)
	m := &backupBench{b: b, files: files, random: rand.NewChaCha8([32]byte{}), seconds: map[string][]float64{}}
	m.team = newTeam(b, fleet.Options{Nodes: 1, Hosts: 2, Fsync: true, Unrelayed: true, Secrets: true, KeeperFlags: []string{"--users"}}, "")
	m.sh("chmod 711 . host-1 host-2") // Open up the parent folders, so that the service's user can reach its volume.
	m.bucket = miniotest.New(b, nil)
	m.repository = "s3:" + m.useBucket(m.bucket)
	m.run("env", "set", m.write("production.yaml", m.sh("cat production.yaml")+fmt.Sprintf(
		"rollout: {watch: 0s}\nbackup: {repository: '%s/fleet', keep: {last: 3}, %s,\n"+
			"  secrets: [RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]}", m.repository, distantCron())))
	m.run("secret", "import", filepath.Join(m.dir, "backup.env"), "--env", production)
	m.run("release", "create", "shop", "1", "--file", m.write("service.yaml",
		"run: echo up >uploads/index.html; exec busybox httpd -f -p 127.0.0.1:$PORT -h uploads\nvolumes: {uploads: uploads}\nhealth: {steady: 0s}"))
	m.run("host", "label", "host-2", "env-")
	m.rollout("deploy", "1", "--wait")
	m.run("host", "label", "host-2", "env=production")
	return m
}

func (m *backupBench) folderOn(host int) string {
	return filepath.Join(m.Hosts()[host].Dir(), "environments", production)
}

func (m *backupBench) uploads(host int) string {
	return filepath.Join(m.folderOn(host), "volumes/uploads")
}

func (m *backupBench) keeperMiB() float64 {
	return max(peakMiB(m.b, m.Hosts()[0].Keeper.PID()), peakMiB(m.b, m.Hosts()[1].Keeper.PID()))
}

// writeUploads fills files on the first host with new random bytes, and backdates them by age. The age
// matters because moving an environment reads recently modified files twice.
func (m *backupBench) writeUploads(first, step int, age time.Duration) {
	var owner syscall.Stat_t
	require.NoError(m.b, syscall.Stat(m.uploads(0), &owner))
	content := make([]byte, uploadSize)
	for n := first; n < m.files; n += step {
		path := filepath.Join(m.uploads(0), strconv.Itoa(n/changeEvery), strconv.Itoa(n))
		_, _ = m.random.Read(content) // Reading random bytes never fails.
		require.NoError(m.b, os.MkdirAll(filepath.Dir(path), 0o755))
		require.NoError(m.b, os.WriteFile(path, content, 0o644))
		require.NoError(m.b, os.Chtimes(path, time.Time{}, time.Now().Add(-age)))
		for _, owned := range []string{filepath.Dir(path), path} {
			require.NoError(m.b, os.Chown(owned, int(owner.Uid), int(owner.Gid)))
		}
	}
	m.sh("sync -f .")
}

func (m *backupBench) changeOnePercent(age time.Duration) {
	m.changes++
	m.writeUploads(m.changes, changeEvery, age)
}

func (m *backupBench) byHand(line string) {
	m.sh(fmt.Sprintf("set -a; . ./backup.env; RESTIC_REPOSITORY=%s/hand RESTIC_CACHE_DIR=$PWD/cache; %s", m.repository, line))
}

func (m *backupBench) record(name string, began time.Time) {
	m.seconds[name] = append(m.seconds[name], time.Since(began).Seconds())
}

// inTurns calls both functions, in the given order in even rounds and in reverse order in odd rounds.
func inTurns(round int, both ...func()) {
	both[round%2]()
	both[1-round%2]()
}

func (m *backupBench) measureBackups() {
	for round := range 5 {
		m.changeOnePercent(time.Hour)
		inTurns(round, func() {
			defer m.record("backup", time.Now())
			m.sh("forgeyard env backup " + production)
		}, func() {
			began := time.Now()
			m.byHand("restic backup " + m.uploads(0))
			m.record("restic-backup", began)
			m.byHand("restic forget --keep-last 3")
			m.record("backup-by-hand", began)
		})
	}
}

// measureMove measures the downtime of a move, from the old server's last response to the new server's first.
func (m *backupBench) measureMove() {
	m.changeOnePercent(0)
	stop := m.serveByHand(m.uploads(0))
	m.byHand("restic backup " + m.uploads(0))
	began := time.Now()
	stop()
	m.byHand("restic backup " + m.uploads(0) + "; RESTIC_CACHE_DIR=$PWD/new-cache; restic restore latest --target moved; sync -f .")
	stop = m.serveByHand(filepath.Join(m.dir, "moved", m.uploads(0)))
	m.record("downtime-by-hand", began)
	stop()

	move := m.shell("forgeyard env move " + production + " --to host-2")
	move.Stderr = os.Stderr
	require.NoError(m.b, move.Start())
	require.True(m.b, answers(m.addresses[0]))
	m.await("the new home answers", func() bool {
		if asked := time.Now(); answers(m.addresses[0]) {
			began = asked
		}
		return answers(m.addresses[1])
	})
	m.record("downtime", began)
	require.NoError(m.b, move.Wait())
	m.sh(fmt.Sprintf("diff -r %s %s; rm -r moved %[1]s; sync -f .", m.uploads(0), m.uploads(1)))
}

func answers(address string) bool {
	_, err := get(&http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Second}, "http://"+address)
	return err == nil
}

func (m *backupBench) serveByHand(dir string) (stop func()) {
	server := exec.CommandContext(m.b.Context(), "busybox", "httpd", "-f", "-p", handAddress, "-h", dir)
	require.NoError(m.b, server.Start())
	m.await("the server answers", func() bool { return answers(handAddress) })
	return func() {
		require.NoError(m.b, server.Process.Kill())
		_ = server.Wait() // the error only says that the server was killed
	}
}

func (m *backupBench) measureRestores() {
	for round := range 3 {
		inTurns(round, func() {
			defer m.record("restore", time.Now())
			m.sh("forgeyard env restore " + production + " --yes")
		}, func() {
			began := time.Now()
			m.byHand("restic restore latest --target restored")
			m.record("restic-restore", began)
			m.sh("sync -f .")
			m.record("restore-by-hand", began)
		})
		m.sh(fmt.Sprintf("diff -r restored%s %s; rm -r restored %s/set-aside; sync -f .", m.uploads(0), m.uploads(1), m.folderOn(1)))
	}
}
