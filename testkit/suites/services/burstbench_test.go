//go:build e2e

// This file measures whether a burst of builds and rollouts delays the scheduler.

package services

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
)

const burstPushes, burstRollouts = 200, 50

// BenchmarkLeaseInBurst measures the time from a job's submission to its lease. It compares an idle
// fleet with one that handles a burst of 200 pushes and 50 rollouts. To isolate CPU contention, it also
// measures an idle fleet while busy loops create the same number of runnable processes as the burst.
func BenchmarkLeaseInBurst(b *testing.B) {
	m := newTeam(b, fleet.Options{Fsync: true, Git: true, Hosts: 1}, "")
	repo := pushes.NewRepo(b, filepath.Join(m.GitDir(), "shop.git"))
	repo.Commit("refs/heads/main", "", pushes.Files{"README": ""})
	m.run("repo", "add", "local", "shop")
	m.run("release", "create", "shop", "1.0.0", "--file", m.write(model.DefaultServiceFile, "processes: {worker: {run: [sleep, '3600']}}"))
	for i := range burstRollouts {
		m.run("env", "set", m.write("burst.yaml", fmt.Sprintf("name: shop/e%d\nhosts: %s", i, rollouts.Label)))
	}
	// Create the commits in advance, under Git refs that trigger no build. Their jobs require a label that no agent has, so they never run.
	for i := range burstPushes {
		repo.Commit(fmt.Sprint("refs/ahead/", i), "", pushes.Files{".forgeyard.yaml": "jobs: {wait: {labels: [nobody], run: 'true'}}"})
	}
	m.await("the repository is read", func() bool { return m.holds(`SELECT bool_and(polled_at IS NOT NULL) FROM forge.repositories`) })
	thirty := func(done int) bool { return done < 30 }
	idle, _ := m.leases(thirty)

	repo.Git("fetch", "--quiet", ".", "refs/ahead/*:refs/heads/*")
	m.await("the pushes are noticed", func() bool { return m.holds(`SELECT count(*) > $1 FROM forge.builds`, burstPushes/10) })
	var deploying sync.WaitGroup
	for i := range burstRollouts {
		deploying.Go(func() {
			path := fmt.Sprintf("/v1/environments/shop/e%d/deploy", i)
			assert.NoError(b, m.Nodes()[i%len(m.Nodes())].Call(b.Context(), http.MethodPost, path, model.RolloutRequest{Version: "1.0.0"}, &model.Rollout{}))
		})
	}
	began := time.Now()
	burst, runnable := m.leases(func(int) bool {
		require.Less(b, time.Since(began), 5*time.Minute, "the burst does not end")
		return !m.holds(`SELECT (SELECT count(*) FROM forge.builds WHERE state = 'running') = $1
			OR (SELECT count(*) FROM forge.rollouts WHERE finished_at IS NOT NULL) = $2`, burstPushes, burstRollouts)
	})
	deploying.Wait()
	m.await("the burst has ended", func() bool {
		return m.holds(`SELECT (SELECT count(*) FROM forge.builds WHERE state = 'running') = $1
			AND (SELECT count(*) FROM forge.rollouts WHERE state = 'live') = $2`, burstPushes, burstRollouts)
	})
	require.NotEmpty(b, burst)

	spinning, stop := context.WithCancel(b.Context())
	defer stop()
	for range runnable {
		spin := exec.CommandContext(spinning, "sh", "-c", "while :; do :; done")
		require.NoError(b, spin.Start())
		b.Cleanup(func() { _ = spin.Wait() }) // The error is ignored, because the process has been killed.
	}
	starved, _ := m.leases(thirty)

	median := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[len(all)/2] }
	forCore := max(0, median(starved)-median(idle))
	b.Logf("%d jobs during the burst, the slowest after %.1f ms; %d processes were runnable", len(burst), slices.Max(burst), runnable)
	b.ReportMetric(median(idle), "idle-ms")
	b.ReportMetric(median(burst), "burst-ms")
	b.ReportMetric(forCore, "core-ms")
	b.ReportMetric((median(burst)-forCore)/median(idle), "x-idle")
	b.ReportMetric(0, "ns/op")
}

var procsRunning = regexp.MustCompile(`procs_running (\d+)`)

// leases measures scheduling latency by running one job at a time while `more` returns true. It returns each job's wait
// from insertion to lease, in milliseconds. It also returns the mean number of other runnable threads on the machine.
func (m *team) leases(more func(done int) bool) (waits []float64, runnable int) {
	spec := runs.RunSpec{Name: "probe", Jobs: []runs.JobSpec{{Name: "probe", Argv: []string{"true"}}}}
	for more(len(waits)) {
		run, err := m.Submit(m.t.Context(), len(waits), spec)
		require.NoError(m.t, err)
		<-time.After(50 * time.Millisecond) // polling earlier would take CPU time from what is being measured
		stat, err := os.ReadFile("/proc/stat")
		require.NoError(m.t, err)
		now, err := strconv.Atoi(string(procsRunning.FindSubmatch(stat)[1]))
		require.NoError(m.t, err)
		var wait float64
		m.await("the job has ended", func() bool {
			return m.Query(m.t.Context(), `SELECT extract(epoch FROM l.leased_at - j.queued_at)::float8 * 1000
				FROM forge.jobs j JOIN forge.leases l ON l.job_id = j.id WHERE j.run_id = $1 AND l.outcome = 'succeeded'`, []any{run.ID}, &wait) == nil
		})
		waits, runnable = append(waits, wait), runnable+now-1
	}
	return waits, runnable / max(1, len(waits))
}
