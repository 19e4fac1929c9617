// This file tests the scheduler together with daemons and agents.

package scheduler

import (
	"context"
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/runnertest"
	"github.com/forgeyard/forgeyard/testkit/journal"
)

// leading runs the scheduler's loops under a new epoch, as the actor system would. They run until the caller calls stop, or the epoch is revoked.
func (p *plane) leading() (g cluster.RoleGuard, stop func()) {
	p.Helper()
	g = p.lead()
	_, err := p.Reconcile(p.Context(), g)
	require.NoError(p, err)
	ctx, cancel := context.WithCancel(g.Context())
	var loops sync.WaitGroup
	for _, l := range p.Spec().Loops {
		loops.Go(func() { _ = l.Run(ctx, g) }) // The error is ignored, because the only possible one is the revocation of the guard.
	}
	return g, func() { cancel(); loops.Wait() }
}

// fleet starts n agents that run tasks in process and returns their directories.
func (p *plane) fleet(net *runnertest.Network, name string, n, slots int, daemons ...string) []string {
	p.Helper()
	var dirs []string
	var agents sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	for i := range n {
		dir := p.TempDir()
		dirs = append(dirs, dir)
		a, err := runner.NewAgent(runner.AgentConfig{
			Endpoints: daemons, Dialer: net.Dialer(fmt.Sprintf("%s-%d", name, i)), Dir: dir, Slots: slots,
			Resolve: func(context.Context, string) ([]string, error) { return nil, nil },
			Executor: runner.ExecutorFunc(func(_ context.Context, t runner.Task, out io.Writer) runner.Exit {
				code := 0
				_, _ = fmt.Fprintln(out, t.Job)
				return runner.Exit{Code: &code}
			}),
			Timing: runner.Timing{Retry: 200 * time.Millisecond},
		})
		require.NoError(p, err)
		agents.Go(func() {
			if err := a.Run(ctx); err != nil {
				p.Error(err)
			}
		})
	}
	p.Cleanup(func() { cancel(); agents.Wait() })
	return dirs
}

// entries counts the entries of one kind in the agents' journals, for each (job, attempt).
func (p *plane) entries(dirs []string, kind runner.EntryKind) map[string]int {
	p.Helper()
	n := map[string]int{}
	for _, dir := range dirs {
		entries, err := journal.Read(dir)
		require.NoError(p, err)
		for _, e := range entries {
			if e.What == kind {
				n[fmt.Sprintf("%s/%d", e.Job, e.Attempt)]++
			}
		}
	}
	return n
}

func (p *plane) daemon(net *runnertest.Network, addr string) *runner.Sessions {
	s := runner.NewSessions(runner.SessionsConfig{Store: p.store, Node: addr, Wake: p.Wake, Timing: runner.Timing{Poll: 20 * time.Millisecond, Claim: 2 * time.Second}})
	net.Start(addr, s)
	return s
}

// This test runs 1,000 jobs on four agents and two daemons, while the scheduler's epoch changes twice and one daemon
// stops. Every job must finish, and must be started exactly once.
func TestEveryJobStartsExactlyOnceDespiteFailovers(t *testing.T) {
	p := newPlane(t, Config{Tick: 50 * time.Millisecond})
	net := runnertest.NewNetwork()
	t.Cleanup(net.Close)
	p.daemon(net, "d1")
	p.daemon(net, "d2")
	dirs := append(p.fleet(net, "x", 2, 16, "d1", "d2"), p.fleet(net, "y", 2, 16, "d2", "d1")...)
	const jobs = 1000
	p.submit(jobs, nil)
	_, stop := p.leading()
	done := func(n int) func() bool {
		return func() bool { return one[int](p, `SELECT count(*) FROM forge.jobs WHERE state = 'succeeded'`) >= n }
	}
	require.Eventually(t, done(jobs/5), soon, 5*time.Millisecond)
	_, stopNext := p.leading() // Start a second scheduler under a new epoch, so that the first scheduler loses its role while jobs are running.
	stop()
	require.Eventually(t, done(2*jobs/5), soon, 5*time.Millisecond)
	net.Stop("d1")
	_, stopLast := p.leading()
	stopNext()
	defer stopLast()
	require.Eventually(t, done(jobs), soon, 5*time.Millisecond)

	starts := p.entries(dirs, runner.EntryStart)
	require.Len(t, starts, jobs)
	for attempt, n := range starts {
		require.Equal(t, 1, n, attempt)
	}
	require.Equal(t, jobs, one[int](p, `SELECT sum(attempt) FROM forge.jobs`))
	require.Zero(t, one[int](p, `SELECT count(*) FROM forge.leases WHERE state = 'active'`))
	require.Greater(t, one[int](p, `SELECT count(DISTINCT epoch) FROM forge.leases`), 1, "more than one epoch leased")
}

// After a failover, this test sends every lease to its agent a second time. An attempt that has already started must not start again.
func TestRedeliveredLeaseDoesNotStartItsJobAgain(t *testing.T) {
	p := newPlane(t, Config{Tick: 20 * time.Millisecond})
	net := runnertest.NewNetwork()
	t.Cleanup(net.Close)
	p.daemon(net, "d1")
	dirs := p.fleet(net, "x", 1, 8, "d1")
	_, stop := p.leading()
	p.submit(20, nil)
	p.Wake()
	finished := func() bool { return one[int](p, `SELECT count(*) FROM forge.jobs WHERE state = 'succeeded'`) == 20 }
	require.Eventually(t, finished, soon, 5*time.Millisecond)
	stop()
	// An agent resends a job's result until it is acknowledged. A duplicate that arrived after the reset below would complete
	// the first attempt again. So wait for all acknowledgements, and then stop the daemon to discard any messages in flight.
	require.Eventually(t, func() bool { return len(p.entries(dirs, runner.EntryClose)) == 20 }, soon, 5*time.Millisecond)
	net.Stop("d1")

	// Reset the rows as if no delivery and no completion had been recorded.
	for _, table := range []string{"jobs", "leases", "dispatch"} {
		p.exec(`ALTER TABLE forge.` + table + ` DISABLE TRIGGER USER`)
	}
	p.exec(`UPDATE forge.jobs SET state = 'leased', finished_at = NULL`)
	p.exec(`UPDATE forge.leases SET state = 'active', ended_at = NULL, outcome = NULL`)
	p.exec(`UPDATE forge.dispatch SET state = 'open', delivered_at = NULL`)
	for _, table := range []string{"jobs", "leases", "dispatch"} {
		p.exec(`ALTER TABLE forge.` + table + ` ENABLE TRIGGER USER`)
	}
	p.exec(`UPDATE forge.jobs SET attempt_limit = 2`)
	p.daemon(net, "d1")
	_, stop = p.leading()
	defer stop()
	require.Eventually(t, finished, soon, 5*time.Millisecond, "the agent gives each lease up, the second attempt runs")
	require.Equal(t, 20, one[int](p, `SELECT count(*) FROM forge.leases WHERE reason = 'this agent has already started this attempt'`), "each order was replayed")
	starts := p.entries(dirs, runner.EntryStart)
	require.Len(t, starts, 40)
	for attempt, n := range starts {
		require.Equal(t, 1, n, attempt)
	}
}
