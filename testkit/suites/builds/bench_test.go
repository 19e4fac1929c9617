//go:build e2e

// This file measures the time from a push to a job, the time from a job to its commit status, and the cost of idle repositories, against a real Gitea.

package builds

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
)

const trials = 15

// BenchmarkPushToJob measures two latencies: from the return of git push to the job's first command,
// and from the job's exit until Gitea acknowledges the build's overall commit status.
func BenchmarkPushToJob(b *testing.B) {
	for _, size := range []string{"small", "module"} {
		b.Run(size, func(b *testing.B) {
			m := newTeam(b, "1m")
			repo, head := m.create("shop"), ""
			if size == "module" {
				root, err := exec.Command("git", "rev-parse", "--show-toplevel").Output()
				require.NoError(b, err)
				repo.Git("fetch", "--quiet", "--no-tags", strings.TrimSpace(string(root)), "HEAD:"+trunk)
				head = repo.Git("rev-parse", trunk)
			}
			m.run("repo", "add", "work", shop)
			var started, reported []time.Duration
			for range trials + 1 {
				head = repo.Commit(trunk, head, pushes.Files{buildFile: "jobs: {test: {run: 'date +began=%s%N; sleep 1'}}"})
				repo.Git("push", "--quiet", "origin", "main")
				pushed := time.Now()
				<-time.After(900 * time.Millisecond) // Wait before polling, which would take CPU from what is measured.
				var ended time.Time
				for ended.IsZero() {
					<-time.After(2 * time.Millisecond)
					require.Less(b, time.Since(pushed), patience)
					_ = m.fleet.Query(b.Context(), `SELECT j.finished_at FROM forge.statuses s JOIN forge.builds b ON b.number = s.build JOIN forge.jobs j ON j.run_id = b.run_id
						WHERE s.commit = $1 AND s.context = 'forgeyard/push' AND s.state = 'success' AND s.sent = s.version`, []any{head}, &ended)
				}
				reported = append(reported, time.Since(ended))
				_, text, _ := strings.Cut(m.run("run", "logs", m.reaches("main", head, model.Succeeded).Run, "test"), "began=1")
				var began int64
				_, err := fmt.Sscan("1"+text, &began)
				require.NoError(b, err)
				started = append(started, time.Unix(0, began).Sub(pushed))
			}
			// Skip the first sample, which includes cloning the repository.
			for unit, all := range map[string][]time.Duration{"started-p50-ms": started[1:], "status-p50-ms": reported[1:]} {
				slices.Sort(all)
				b.ReportMetric(all[len(all)/2].Seconds()*1000, unit)
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

// BenchmarkIdleRepositories reports the daemon's CPU time, its children's included, while it polls 500 repositories for a
// minute. They are all the same Gitea repository, under 500 spellings of its name that differ only in case.
func BenchmarkIdleRepositories(b *testing.B) {
	const name, count = "repository", 500
	m := newTeam(b, "1m")
	repo := m.create(name)
	repo.Commit("refs/heads/other", "", nil)
	repo.Git("push", "origin", "other")
	daemon := m.fleet.Nodes()[0]
	before := cpuDuring(b, daemon.PID(), 10*time.Second)
	m.run("repo", "add", "work", owner+"/"+name)
	for i := 1; i < count; i++ {
		spelling := []byte(name)
		for bit := range spelling {
			spelling[bit] ^= byte(i>>bit&1) << 5
		}
		var id int64 // Insert the rows directly, because the API refuses repository names that differ only in case.
		require.NoError(b, m.fleet.Query(b.Context(), `INSERT INTO forge.repositories (name, forge, rights, added_by) SELECT $1, forge, rights, added_by FROM forge.repositories LIMIT 1 RETURNING id`,
			[]any{owner + "/" + string(spelling)}, &id))
	}
	m.await("all are read", func() (ok bool) {
		require.NoError(b, m.fleet.Query(b.Context(), `SELECT (SELECT bool_and(polled_at IS NOT NULL AND error = '') FROM forge.repositories)
			AND NOT EXISTS (SELECT FROM forge.builds WHERE finished_at IS NULL) AND NOT EXISTS (SELECT FROM forge.statuses WHERE due_at IS NOT NULL)`, nil, &ok))
		return ok
	})
	b.ReportMetric(cpuDuring(b, daemon.PID(), time.Minute), "cpu-%")
	b.ReportMetric(before, "empty-cpu-%")
	b.ReportMetric(0, "ns/op")
}

// cpuDuring returns a process's CPU usage as a percentage of one core. It includes the child processes that have been waited for.
func cpuDuring(b *testing.B, pid int, span time.Duration) float64 {
	ticks := func() (sum float64) {
		text, err := os.ReadFile(filepath.Join("/proc", fmt.Sprint(pid), "stat"))
		require.NoError(b, err)
		_, rest, _ := strings.Cut(string(text), ") ")
		for _, field := range strings.Fields(rest)[11:15] {
			var n float64
			_, err := fmt.Sscan(field, &n)
			require.NoError(b, err)
			sum += n
		}
		return sum
	}
	before := ticks()
	<-time.After(span)
	return (ticks() - before) / span.Seconds() // A tick is a hundredth of a second, so ticks per second are a percentage.
}
