//go:build e2e

// This file measures a backup of 1 GB of SQLite, and what the search for databases costs a volume without one.

package services

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// BenchmarkSQLiteBackup compares env backup with sqlite3 and restic by hand. One row in a thousand is new each time.
func BenchmarkSQLiteBackup(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, _ *runtimes.Runtime) {
		m := newBackupBench(b)
		m.byHand("restic init")
		m.bucket.Copy(b, "hand/", "fleet/") // Both repositories get the same key, which takes as long to derive.
		database := filepath.Join(m.uploads(0), "production.sqlite3")
		insert := func(rows string) {
			m.sh("sqlite3 " + database + ` 'PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF;
				CREATE TABLE IF NOT EXISTS orders (id INTEGER PRIMARY KEY, time, body);
				CREATE INDEX IF NOT EXISTS times ON orders (time);
				INSERT INTO orders (time, body) SELECT value, randomblob(980) FROM generate_series(1, ` + rows + `)'
				chown --reference ` + m.uploads(0) + " " + database + "; sync -f .")
		}
		ours := func() { m.sh("forgeyard env backup " + production) }
		byHand := func() {
			m.byHand("sqlite3 " + database + " '.backup copy'")
			m.byHand("restic backup copy; restic forget --keep-last 3; rm copy")
		}
		insert("1000000")
		m.run("env", "backup", production, "--init")
		byHand()
		for round := range 3 {
			insert("1000")
			inTurns(round, m.timed("backup", ours), m.timed("by-hand", byHand))
		}
		b.ReportMetric(m.median("backup"), "backup-s")
		b.ReportMetric(m.median("by-hand"), "by-hand-s")
		b.ReportMetric(m.median("backup")/m.median("by-hand"), "x-by-hand")
		b.Log("seconds of each round: ", m.seconds)
	}, runtimes.Podman)
}

// BenchmarkBackupOfSmallFiles backs up 20,000 small files that have not changed, so that the search for databases has
// its largest share. Compare it with a release, whose binary FORGEYARD_BIN can name.
func BenchmarkBackupOfSmallFiles(b *testing.B) {
	runtimes.EachBenchmark(b, func(b *testing.B, _ *runtimes.Runtime) {
		m := newBackupBench(b)
		m.byHand("restic init")
		m.bucket.Copy(b, "hand/", "fleet/")
		m.sh("cd " + m.uploads(0) + `
			for n in $(seq 200); do mkdir $n; head -c 100000 /dev/urandom | split -b 1000 - $n/; done
			chown -R --reference . .; sync -f .`)
		m.run("env", "backup", production, "--init")
		m.byHand("restic backup " + m.uploads(0))
		ours := func() { m.sh("forgeyard env backup " + production) }
		byHand := func() { m.byHand("restic backup " + m.uploads(0) + "; restic forget --keep-last 3") }
		for round := range 9 {
			inTurns(round, m.timed("backup", ours), m.timed("by-hand", byHand))
		}
		b.ReportMetric(m.median("backup"), "backup-s")
		b.ReportMetric(m.median("by-hand"), "by-hand-s")
		b.ReportMetric(m.median("backup")/m.median("by-hand"), "x-by-hand")
	}, runtimes.Podman)
}

func (m *backupBench) timed(name string, f func()) func() {
	return func() {
		defer m.record(name, time.Now())
		f()
	}
}

func (m *backupBench) median(name string) float64 {
	return slices.Sorted(slices.Values(m.seconds[name]))[len(m.seconds[name])/2]
}
