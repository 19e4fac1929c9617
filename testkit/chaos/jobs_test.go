//go:build chaos

// This file tests that none of thousands of jobs is lost or run twice while daemons, agents and PostgreSQL are killed.

package chaos

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/record"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// These constants describe the fleet of TestChaosJobs.
const (
	jobAgents = 20
	jobSlots  = 2
)

// drained is the timeout for finishing the remaining work after the faults have stopped.
const drained = 25 * time.Minute

// TestChaosJobs submits FORGEYARD_CHAOS_JOBS jobs (default 10,000) to a fleet with a durable PostgreSQL. For FORGEYARD_CHAOS_JOBS_MINUTES
// minutes (default 10), it injects faults into the daemons, the agents and PostgreSQL every few seconds. It then checks that the tables, the
// agents' journals, the responses to clients, the logs and the outputs agree. It also fails if some kind of fault did not happen often enough.
func TestChaosJobs(t *testing.T) {
	counts := record.Begin(t, "jobs")
	jobs := int(number(t, "FORGEYARD_CHAOS_JOBS", 10_000))
	minutes := number(t, "FORGEYARD_CHAOS_JOBS_MINUTES", 10)
	seed := seedOf(t)
	t.Logf("seed %d: replay with `make chaos SEED=%d`", seed, seed)
	span := time.Duration(minutes * float64(time.Minute))
	pipelines := (jobs + JobsOfAPipeline - 1) / JobsOfAPipeline

	w := scenario.Start(t, fleet.Options{Agents: jobAgents, Slots: jobSlots, Fsync: true})
	c := newClient(t, w.Fleet, seed, upload(t, w.Fleet))
	n := newNemesis(t, w.Fleet)
	start := time.Now()
	ctx, done := context.WithTimeout(t.Context(), span)
	defer done()
	var work sync.WaitGroup
	defer work.Wait()
	work.Go(func() { n.rage(ctx, NewStorm(seed, 1, 2*time.Second, 5*time.Second, daemonKinds()), n.hitDaemons) })
	work.Go(func() { n.rage(ctx, NewStorm(seed, 2, 2*time.Second, 5*time.Second, agentKinds()), n.hitAgents) })
	work.Go(func() { n.rage(ctx, NewStorm(seed, 3, 5*time.Second, 10*time.Second, outlasting()), n.hitFirst) })

	all, enough := context.WithTimeout(t.Context(), span+drained)
	defer enough()
	require.Equal(t, pipelines, c.submitAll(all, pipelines, span*9/10), "not everything was submitted")
	submitted := time.Since(start)
	work.Wait()
	broken := time.Since(start)
	counts.Broken(start, start.Add(broken))
	require.False(t, t.Failed(), "a fault could not be made")
	require.NoError(t, w.WaitTerminal(all))
	total := time.Since(start)
	t.Logf("%d jobs submitted within %s, faults until %s, all terminal after %s: %.1f jobs/s",
		pipelines*JobsOfAPipeline, submitted.Round(time.Second), broken.Round(time.Second), total.Round(time.Second), float64(pipelines*JobsOfAPipeline)/total.Seconds())

	a := newAccounts(t, w, c, n)
	a.checkAll(pipelines, 0)
	a.checkFaults(minutes, counts)
}

// upload stores a small source archive that runs can refer to.
func upload(t *testing.T, f *fleet.Fleet) string {
	t.Helper()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "source.txt"), []byte("source\n"), 0o600))
	digest, err := f.Upload(t.Context(), dir)
	require.NoError(t, err)
	return digest
}

// number reads a number from an environment variable.
func number(t *testing.T, name string, otherwise float64) float64 {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	v, err := strconv.ParseFloat(text, 64)
	require.NoError(t, err, name)
	require.Positive(t, v, name)
	return v
}
