//go:build e2e

// This file measures the throughput and start latency of short real jobs, each with a supervisor, a shell, directories
// and a stored log.

package benchmarks

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const (
	shortJobs     = 600 // the number of jobs in one round
	shortRounds   = 3
	firstCommands = 100
	// quietFor is the pause before the next submission. It lets the background work that follows a job finish.
	quietFor = 40 * time.Millisecond
)

// clockFile is the path of a file to which each job appends the time at which its first command ran.
type clockFile string

func newClockFile(b *testing.B) clockFile {
	name := filepath.Join(b.TempDir(), "clock")
	require.NoError(b, os.WriteFile(name, nil, 0o600))
	return clockFile(name)
}

// script is the short job, which also writes to its working directory and to its log.
func (c clockFile) script() string {
	return "date +%s%N >> " + string(c) + "; echo built > result; echo ok"
}

// await waits until the nth job has run its first command, and returns the time that the command recorded.
func (c clockFile) await(b *testing.B, n int) time.Time {
	for end := time.Now().Add(trialBound); ; {
		<-time.After(quietFor)
		text, err := os.ReadFile(string(c))
		require.NoError(b, err)
		lines := strings.Fields(string(text))
		if len(lines) >= n {
			clock, err := strconv.ParseInt(lines[n-1], 10, 64)
			require.NoError(b, err)
			return time.Unix(0, clock)
		}
		require.False(b, time.Now().After(end), "%d of %d jobs have run", len(lines), n)
	}
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// startWorkers runs three daemons on a durable PostgreSQL, and two agent processes of 8 slots with supervisors.
func startWorkers(b *testing.B) *fleet.Fleet {
	f := startFleetWith(b, fleet.Options{Agents: noAgents, Fsync: true})
	startSupervisingAgent(b, f, "agent-1", f.Nodes()[0])
	startSupervisingAgent(b, f, "agent-2", f.Nodes()[1])
	ctx, cancel := context.WithTimeout(b.Context(), trialBound)
	defer cancel()
	awaitCount(ctx, b, f, 2, `SELECT count(*) FROM forge.agents WHERE link IS NOT NULL`)
	return f
}

// BenchmarkShortJobs runs shell jobs in rounds that alternate with `xargs -P4`. A round ends when every job
// has succeeded and its log is stored.
func BenchmarkShortJobs(b *testing.B) {
	f := startWorkers(b)
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	var rates, limits, ratios []float64
	for round := range shortRounds * b.N {
		clock, began := newClockFile(b), time.Now()
		_, err := f.Submit(ctx, 0, fleet.ShellRun("short", shortJobs, clock.script()))
		require.NoError(b, err)
		awaitCount(ctx, b, f, (round+1)*shortJobs, `SELECT count(*) FROM forge.leases WHERE outcome = 'succeeded' AND log_final AND log_bytes > 0`)
		rate, limit := shortJobs/time.Since(began).Seconds(), xargsRate(b)
		rates, limits, ratios = append(rates, rate), append(limits, limit), append(ratios, rate/limit)
	}
	var leased, onAgent float64
	var chunks int
	require.NoError(b, f.Query(ctx, `SELECT 1000 * extract(epoch FROM avg(ended_at - accepted_at)), avg(duration_ms), (SELECT count(*) FROM forge.log_chunks)
		FROM forge.leases`, nil, &leased, &onAgent, &chunks))
	b.Logf("a job takes %.0f ms from acceptance to completion, %.0f ms of them on its agent; %d logs needed a blob", leased, onAgent, chunks)
	b.Logf("rounds of %d jobs: %.0f jobs/s, xargs %.0f", shortJobs, rates, limits)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(rates), "jobs/s")
	b.ReportMetric(median(limits), "xargs-jobs/s")
	b.ReportMetric(median(ratios), "x-xargs")
}

// xargsRate returns how many of the same scripts per second this machine runs under xargs, without Forgeyard.
func xargsRate(b *testing.B) float64 {
	clock := newClockFile(b)
	cmd := exec.Command("xargs", "-P4", "-n1", "sh", "-c", clock.script())
	cmd.Dir, cmd.Stdin = b.TempDir(), strings.NewReader(strings.Repeat("job\n", shortJobs))
	began := time.Now()
	require.NoError(b, cmd.Run())
	took := time.Since(began)
	clock.await(b, shortJobs)
	return shortJobs / took.Seconds()
}

// BenchmarkFirstCommand submits one job at a time, to every daemon in turn.
func BenchmarkFirstCommand(b *testing.B) {
	f := startWorkers(b)
	reportFirstCommands(b, firstCommands, func(i int, script string) {
		_, err := f.Submit(b.Context(), i, fleet.ShellRun("first", 1, script))
		require.NoError(b, err)
	}, func() { <-time.After(quietFor) })
}

// reportFirstCommands submits n jobs, and reports the time from each submission to the job's first command. That command records the time itself.
func reportFirstCommands(b *testing.B, n int, submit func(i int, script string), awaitQuiet func()) {
	clock := newClockFile(b)
	var took []float64
	for i := range n {
		at := time.Now()
		submit(i, clock.script())
		took = append(took, milliseconds(clock.await(b, i+1).Sub(at)))
		awaitQuiet()
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(took), "p50-ms")
}

// startSupervisingAgent starts a real `forgeyard agent` process, which runs its jobs under supervisor
// processes. The benchmark fleet's default agents do not use supervisors.
func startSupervisingAgent(b *testing.B, f *fleet.Fleet, id string, daemon *fleet.Node) {
	dir := b.TempDir()
	issued, err := f.Authority().Issue(pki.Subject{Cluster: f.Cluster(), Kind: pki.KindAgent, ID: id}, pki.Validity{})
	require.NoError(b, err)
	_, _, err = issued.Write(dir, "agent")
	require.NoError(b, err)
	require.NoError(b, os.WriteFile(filepath.Join(dir, "ca.crt"), f.Authority().BundlePEM(), 0o600))
	binary, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", daemon.PID()))
	require.NoError(b, err)
	args := []string{"agent", "--endpoints", agentSocket(b, daemon), "--dir", "data", "--slots", "8"}
	p, err := fleet.StartProcess(id, binary, args, nil, dir, filepath.Join(dir, "agent.log"))
	require.NoError(b, err)
	b.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), trialBound)
		defer cancel()
		require.NoError(b, p.Stop(ctx))
	})
}
