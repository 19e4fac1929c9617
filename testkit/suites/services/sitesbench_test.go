//go:build e2e

// This file gives one server environments and data of a chosen size, and measures the jobs whose cost depends on that.

package services

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
)

// sizedServer is a fleet of one daemon and one host, with a bucket.
type sizedServer struct {
	meter
	rt         *runtimes.Runtime
	repository string
	containers int
}

// plainSite has a volume, and a task that prints 100,000 lines.
const plainSite = `run: exec busybox httpd -f -p 127.0.0.1:$PORT
health: {steady: 0s}
drain: 1s
volumes: {files: files}
tasks:
  print: >-
    busybox awk 'BEGIN {for (i = 0; i < 100000; i++) print "GET /orders/" i " completed 200 OK in " i % 97 " ms"}'
`

func onSizedServer(b *testing.B, benchmark func(*testing.B, *sizedServer)) {
	runtimes.EachBenchmark(b, func(b *testing.B, rt *runtimes.Runtime) {
		s := &sizedServer{rt: rt}
		s.team = newTeam(b, fleet.Options{
			Nodes: 1, Hosts: 1, Unrelayed: true, Secrets: true,
			KeeperFlags: []string{"--container-runtime", rt.Program()},
		}, "")
		s.repository = "s3:" + s.useBucket(miniotest.New(b, nil))
		b.ReportMetric(0, "ns/op")
		benchmark(b, s)
	}, runtimes.Podman)
}

func (s *sizedServer) setSite(project, more string) {
	s.run("env", "set", s.write("site.yaml", fmt.Sprintf(
		"{name: %s/production, hosts: [env=production], domains: [%[1]s.example.org], tls: none, %s}", project, more)))
}

// backupField turns the drills off, which would run beside what is measured.
func (s *sizedServer) backupField(project, cron string) string {
	return fmt.Sprintf("rollout: {watch: 0s}, backup: {repository: '%s/%s', keep: {last: 1000}, %s, drill: false, "+
		"secrets: [RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]}", s.repository, project, cron)
}

// startSite starts a plainSite with more lines, and returns its folder on the host.
func (s *sizedServer) startSite(project, more string) string {
	s.setSite(project, s.backupField(project, distantCron()))
	s.run("secret", "import", filepath.Join(s.dir, "backup.env"), "--env", project+"/production")
	s.sh(shipLine(project, s.write("site-service.yaml", plainSite+more)))
	return filepath.Join(s.Hosts()[0].Dir(), "environments", project, "production")
}

// shipLine returns a line of the shell that ships a new version each time.
func shipLine(project, service string) string {
	return "forgeyard ship " + project + "/production --service " + service + " --version $(date +%s%N) --commit none"
}

// startContainers adds the environments app1/production and so on, each with a web server in a container.
func (s *sizedServer) startContainers(total int) {
	if s.containers == 0 {
		s.rt.ImportBase(s.t, "true")
		s.sh("cp -r " + s.rt.Build(s.t, "localhost/small", "STOPSIGNAL SIGKILL") + " small")
		s.write("small.yaml", "image: small\nrun: exec httpd -f -p $PORT\nhealth: {steady: 0s}\ndrain: 1s\n")
	}
	for s.containers < total {
		s.containers++
		project := fmt.Sprint("app", s.containers)
		s.setSite(project, "rollout: {watch: 0s}")
		s.sh(shipLine(project, "small.yaml"))
	}
}

func (s *sizedServer) printLines(project string, lines int) {
	for range lines / 100_000 {
		s.run("env", "tasks", project+"/production", "--run", "print", "--wait")
	}
}

// addFiles fills a volume up to so many uploads and SQLite databases.
func (s *sizedServer) addFiles(folder string, uploads, databases int) {
	s.sh("test -e tenant || sqlite3 tenant 'PRAGMA journal_mode = WAL; CREATE TABLE t (n); INSERT INTO t VALUES (1)'")
	database, err := os.ReadFile(filepath.Join(s.dir, "tenant"))
	require.NoError(s.t, err)
	add := func(name string, content []byte) {
		path := filepath.Join(folder, "volumes/files", name)
		if _, err := os.Stat(path); err != nil {
			require.NoError(s.t, os.MkdirAll(filepath.Dir(path), 0o755))
			require.NoError(s.t, os.WriteFile(path, content, 0o644))
		}
	}
	for n := range uploads {
		add(fmt.Sprintf("uploads/%d/%d.jpg", n/100, n), []byte("picture"))
	}
	for n := range databases {
		add(fmt.Sprintf("tenant%d.sqlite3", n), database)
	}
}

// restic returns a line of the shell that runs restic on a project's repository.
func (s *sizedServer) restic(project, args string) string {
	return fmt.Sprintf("(set -a; . %s/backup.env; restic -q --cache-dir %[1]s/cache -r %s/%s %s)",
		s.dir, s.repository, project, args)
}

func reportBeside(b *testing.B, name string, ours, theirs cost) {
	b.ReportMetric(ours.cpu.Seconds(), name+"-cpu-s")
	b.ReportMetric(theirs.cpu.Seconds(), name+"-by-hand-cpu-s")
	b.ReportMetric(ours.cpu.Seconds()/theirs.cpu.Seconds(), name+"-x-by-hand")
}

// BenchmarkLogs searches and reads a million lines beside grep and sed.
func BenchmarkLogs(b *testing.B) {
	onSizedServer(b, func(b *testing.B, s *sizedServer) {
		const logs = "forgeyard env logs talk/production "
		files := " " + s.startSite("talk", "") + "/output.log*"
		s.printLines("talk", 1_000_000)
		s.rest()
		for name, search := range map[string][2]string{
			"any-case":     {"'(?i)timeout'", "-i timeout"},
			"alternatives": {"'error|fatal|panic'", "-E 'error|fatal|panic'"},
		} {
			ours := s.measure(9, logs+"--grep "+search[0])
			reportBeside(b, name, ours, s.measure(9, "grep "+search[1]+files+" | cat"))
		}
		require.Equal(b, "1000000\n", s.sh(logs+"--since 1h | grep -c completed"))
		ours := s.measure(3, logs+"--since 1h | cat")
		reportBeside(b, "since", ours, s.measure(3, "sed 's/^/host | /'"+files+" | cat"))
	})
}

// BenchmarkLogFollowers compares a fleet with 200 followers of a silent log with the same fleet at rest.
func BenchmarkLogFollowers(b *testing.B) {
	onSizedServer(b, func(b *testing.B, s *sizedServer) {
		s.startSite("talk", "")
		s.printLines("talk", 100_000)
		const followers, period, countedLate = 200, 20 * time.Second, 15 * time.Second
		<-time.After(countedLate) // PostgreSQL counts transactions late.
		s.atRest = cores(period, s.cpu)
		b.ReportMetric(growth(period, s.transactions), "rest-transactions/s")
		ctx, stop := context.WithCancel(b.Context())
		defer stop()
		environment := []string{"FORGEYARD_ENDPOINTS=" + s.Nodes()[0].Endpoint()}
		for range followers { // They run in this process, so only the fleet's CPU time counts.
			lines, out := io.Pipe()
			go func() {
				defer out.Close()
				streams := cli.IO{In: strings.NewReader(""), Out: out, Err: os.Stderr, Environ: environment}
				cli.Run(ctx, streams, cli.Deps{}, strings.Fields("env logs talk/production -f -n 1"))
			}()
			_, err := lines.Read(make([]byte, 1000))
			require.NoError(b, err)
		}
		<-time.After(countedLate)
		b.ReportMetric(growth(period, s.transactions), "followed-transactions/s")
		b.ReportMetric(100*(cores(period, s.cpu)-s.atRest), "followers-%core")
	})
}

// BenchmarkIdleKeeper compares the keeper of 50 idle containers with that of 5.
func BenchmarkIdleKeeper(b *testing.B) {
	onSizedServer(b, func(b *testing.B, s *sizedServer) {
		var shares []float64
		for _, n := range []int{5, 50} {
			s.startContainers(n)
			<-time.After(5 * time.Second)
			share := 100 * cores(30*time.Second, func() time.Duration { return cpuOf(s.Hosts()[0].Keeper.PID()) })
			b.ReportMetric(share, fmt.Sprintf("%%core-%d", n))
			shares = append(shares, share)
		}
		b.ReportMetric(shares[1]/shares[0], "x-of-5")
	})
}

// BenchmarkSQLiteExclusions runs restic on 1,000 databases beside 20,000 uploads, with and without the keeper's
// exclusions.
func BenchmarkSQLiteExclusions(b *testing.B) {
	onSizedServer(b, func(b *testing.B, s *sizedServer) {
		folder := s.startSite("tenants", "")
		s.addFiles(folder, 20_000, 1000)
		s.run("env", "backup", "tenants/production", "--init")
		backup := func(flags string) string {
			return "cd " + folder + "; " + s.restic("tenants", "backup volumes"+flags)
		}
		s.sh(backup(""))
		s.rest()
		var with, without cost
		for round := range 4 {
			inTurns(round, func() { with.cpu += s.measure(1, backup(" --exclude-file restic/exclusions")).cpu / 4 },
				func() { without.cpu += s.measure(1, backup("")).cpu / 4 })
		}
		reportBeside(b, "restic", with, without)
		b.ReportMetric(s.measure(1, "forgeyard env backup tenants/production").cpu.Seconds(), "backup-cpu-s")
	})
}

// BenchmarkDueBackups lets ten backups become due in the same minute, and then runs ten by hand at once.
func BenchmarkDueBackups(b *testing.B) {
	onSizedServer(b, func(b *testing.B, s *sizedServer) {
		var projects, byHand []string
		for n := range 10 {
			project := fmt.Sprint("site", n)
			s.addFiles(s.startSite(project, ""), 100, 0)
			s.run("env", "backup", project+"/production", "--init")
			projects, byHand = append(projects, project), append(byHand, s.restic(project, "backup site.yaml")+" &")
		}
		due := time.Now().UTC().Add(70 * time.Second)
		for _, project := range projects {
			s.setSite(project, s.backupField(project, fmt.Sprintf("cron: '%d %d * * *'", due.Minute(), due.Hour())))
		}
		<-time.After(time.Until(due.Truncate(time.Minute)))
		s.reportPeak(b, "", func() bool {
			return s.holds(`SELECT count(*) = 10 FROM forge.commands WHERE due_at IS NOT NULL AND state = 'succeeded'
				AND task = '@backup'`)
		})
		require.NoError(b, s.shell(strings.Join(byHand, "\n")+"\nwait; touch ended").Start())
		s.reportPeak(b, "by-hand-", func() bool {
			_, err := os.Stat(filepath.Join(s.dir, "ended"))
			return err == nil
		})
	})
}

// reportPeak reports the most runs of restic at once, their memory, and the time until they are over.
func (s *sizedServer) reportPeak(b *testing.B, prefix string, isOver func() bool) {
	runs, memory, began := 0, 0, time.Now()
	s.await("the backups end", func() bool {
		<-time.After(50 * time.Millisecond)
		running, bytes := 0, 0
		for _, p := range s.processes() {
			if slices.Contains([]string{"restic", "program"}, p.Comm) { // The sandbox renames it.
				running, bytes = running+1, bytes+p.ResidentMemory()
			}
		}
		runs, memory = max(runs, running), max(memory, bytes)
		return isOver()
	})
	b.ReportMetric(float64(runs), prefix+"runs")
	b.ReportMetric(float64(memory>>20), prefix+"MiB")
	b.ReportMetric(time.Since(began).Seconds(), prefix+"s")
}
