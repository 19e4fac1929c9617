//go:build e2e

// This file benchmarks the fleet's backup and restore, and compares them with running pg_dump, pg_restore and restic directly.

package install

import (
	"bufio"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
)

const auditRows = `INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
	SELECT now(), 'token:ci', 'release.create', 'shop/' || n, 'accepted', sha512(random()::text::bytea)::text, md5('node'), 1 FROM generate_series(1, %d) n`

func BenchmarkFleetBackup(b *testing.B) {
	s := newBackupSite(b, debianRestic(b))
	s.init("--daemon 10.0.0.11")
	s.run("forgeyard fleet apply")
	byHand := func(line string) {
		s.run("set -a; . ./backup.env; RESTIC_REPOSITORY=" + s.repository + "-by-hand; " + line)
	}
	byHand("restic init")
	// Copy the restic repository, so that Forgeyard and plain restic are measured with the same key.
	// restic would calibrate a different key derivation cost for a new one.
	s.bucket.Copy(b, "fleet-by-hand/", "fleet/")
	s.run("forgeyard fleet backup --recovery-file shop.recovery --secrets backup.env --init " + s.repository)
	s.reportPeakDuring(b, "daemon-empty-MiB", func() { s.backUp("") })

	releases := 0
	grow := func(percent int) { // At 100 percent, the data is 2 GB in 2,000 files, plus 150 MB of tables and indexes.
		for range percent {
			releases++
			s.run(fmt.Sprintf(`%shead -c 20000000 /dev/urandom | split -b 1000000 - part-
				forgeyard release create shop %d $(printf -- '--file %%s ' part-*)`, asAdmin, releases))
		}
		s.sqlIn("forgeyard", fmt.Sprintf(auditRows, percent*3900))
		s.run("sync -f .")
	}
	seconds := map[string][]float64{}
	measure := func(name string, do func()) {
		began := time.Now()
		do()
		seconds[name] = append(seconds[name], time.Since(began).Seconds())
	}
	backUpByHand := func() {
		byHand(`pg_dump -Fc -Z0 -f database.dump "$(cat fleet/postgres/owner.url)"; restic backup database.dump shared; restic forget --keep-last 3`)
	}
	// Take enough backups in advance that retention deletes an old one during each measured backup. That
	// is the steady state after a fleet's first day.
	for range 9 {
		s.backUp("")
	}
	grow(100)
	b.Log("database: ", s.run(`psql -At "$(cat fleet/postgres/owner.url)" -c "VACUUM ANALYZE coordination.audit" -c "SELECT pg_database_size('forgeyard')"`))
	s.stopDaemon(11) // Restart the daemon, because the uploads have raised its memory use.
	s.run("forgeyard fleet apply")
	s.reportPeakDuring(b, "daemon-MiB", func() { measure("first", func() { s.backUp("") }) })
	measure("first-by-hand", backUpByHand)
	for range 5 {
		grow(1)
		measure("backup", func() { s.backUp("") })
		measure("backup-by-hand", backUpByHand)
	}
	newest := s.backUp("")
	for range 3 {
		s.lose(11)
		s.run("rm -rf 10.0.0.11 .cache; sync -f .")
		measure("whole-restore", func() { s.restoreInTwoParts(newest, func(data func()) { measure("restore", data) }) })
		s.stopDaemon(11)
		s.sql(postgres.Superuser, "CREATE DATABASE hand OWNER forgeyard_owner")
		s.run("sync -f .")
		measure("restore-by-hand", func() {
			byHand(`restic restore latest --target restored; pg_restore -1 -d "$(sed 's/forgeyard$/hand/' fleet/postgres/owner.url)" restored/database.dump; sync -f .`)
		})
		s.run("diff -r restored/shared/forgeyard/kept shared/forgeyard/kept; rm -r restored")
		s.sql(postgres.Superuser, "DROP DATABASE hand")
	}
	median := func(name string) float64 { return slices.Sorted(slices.Values(seconds[name]))[len(seconds[name])/2] }
	for name := range seconds {
		b.ReportMetric(median(name), name+"-s")
		if seconds[name+"-by-hand"] != nil {
			b.ReportMetric(median(name)/median(name+"-by-hand"), name+"-x-by-hand")
		}
	}
	b.Log("seconds of each round: ", seconds)
}

func (s backupSite) reportPeakDuring(b *testing.B, metric string, do func()) {
	s.mu.Lock()
	process := fmt.Sprint("/proc/", s.running[s.root(11)+" forgeyard.service"].cmd.Process.Pid)
	s.mu.Unlock()
	do()
	kib, err := strconv.ParseFloat(strings.Fields(s.run("grep VmHWM " + process + "/status"))[1], 64)
	require.NoError(b, err)
	b.ReportMetric(kib/1024, metric)
}

// restoreInTwoParts runs a fleet restore, which first restores the data and then installs the machines. It passes
// the data phase as a function to the callback "around", which can time it. It then waits for the installation.
func (s backupSite) restoreInTwoParts(snapshot string, around func(data func())) {
	cmd := s.command(s.t.Context(), restore+" --snapshot "+snapshot)
	progress, err := cmd.StderrPipe()
	require.NoError(s.t, err)
	said, lines := "", bufio.NewScanner(progress)
	around(func() {
		require.NoError(s.t, cmd.Start())
		for !strings.Contains(said, "the data is restored") && lines.Scan() {
			said += lines.Text() + "\n"
		}
	})
	for lines.Scan() {
		said += lines.Text() + "\n"
	}
	require.NoError(s.t, cmd.Wait(), said)
}
