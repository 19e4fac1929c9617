// How many short real jobs agent processes finish: supervisor, shell, directories and a stored log for each.

package fleetbench

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const (
	shortJobs   = 300 // in one round
	shortRounds = 3
	// shortScript writes to its working directory, and its log is unlike any other.
	shortScript = `echo "lease $FORGEYARD_LEASE"; echo built > result; echo testing; echo ok`
)

// BenchmarkShortJobs runs shell jobs on two agent processes of 8 slots, with supervisors and a durable PostgreSQL.
// A round ends when every job has succeeded and its log is stored.
func BenchmarkShortJobs(b *testing.B) {
	f := startFleetWith(b, fleet.Options{Nodes: 1, Agents: noAgents, Fsync: true})
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	startSupervisingAgent(b, f, "agent-1")
	startSupervisingAgent(b, f, "agent-2")
	awaitCount(ctx, b, f, 2, `SELECT count(*) FROM forge.agents WHERE link IS NOT NULL`)
	var rates []float64
	for round := range shortRounds * b.N {
		began := time.Now()
		_, err := f.Submit(ctx, 0, fleet.ShellRun("short", shortJobs, shortScript))
		require.NoError(b, err)
		awaitCount(ctx, b, f, (round+1)*shortJobs, `SELECT count(*) FROM forge.leases WHERE outcome = 'succeeded' AND log_final AND log_bytes > 0`)
		rates = append(rates, shortJobs/time.Since(began).Seconds())
	}
	var leased, onAgent float64
	require.NoError(b, f.Query(ctx, `SELECT 1000 * extract(epoch FROM avg(ended_at - accepted_at)), avg(duration_ms) FROM forge.leases`, nil, &leased, &onAgent))
	b.Logf("a job takes %.0f ms from acceptance to completion, %.0f ms of them on its agent", leased, onAgent)
	slices.Sort(rates)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(rates[len(rates)/2], "jobs/s")
	b.Logf("%d rounds of %d jobs: %.0f jobs/s (%.0f to %.0f)", len(rates), shortJobs, rates[len(rates)/2], rates[0], rates[len(rates)-1])
}

// startSupervisingAgent starts `forgeyard agent` as an operator does. The agents of a benchmark's fleet run jobs without supervisors.
func startSupervisingAgent(b *testing.B, f *fleet.Fleet, id string) {
	dir, daemon := b.TempDir(), f.Nodes()[0]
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
