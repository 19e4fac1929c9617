//go:build e2e

// This file measures a failover from the fault to the first fenced lease of the new epoch, with the time of each step.

package benchmarks

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/raftnode/early"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/product"
)

const (
	trials = 7
	// earlyTrials is how many early elections are measured, and earlyRest is the pause between them. Nodes
	// allow only one early election every ten seconds.
	earlyTrials = 13
	earlyRest   = early.Rest + 300*time.Millisecond
	// settle is how long the benchmark waits for every voter to find the leader and probe it successfully.
	// An early election is possible only after that.
	settle = 1500 * time.Millisecond
	// undisturbed is how long the benchmark waits after a fault before it queries the database. Each query
	// starts a PostgreSQL process, which would distort the measured failover.
	undisturbed = 250 * time.Millisecond
	// outage is how long a partition continues after the failover. Repeated shorter partitions would make the fleet lengthen its timeouts.
	outage     = 5 * time.Second
	trialBound = time.Minute
	// Jobs must be queued when the fault is injected, or there would be nothing to lease after the failover.
	jobsPerTrial = 100
	jobsArriving = 8
	jobScript    = "sleep 0.05"
	quickTimers  = `(heartbeat: "180ms", election: "180ms", lease: "150ms", max_rtt: "5ms")`
)

// startFleet runs a fleet with the shipped timers and no fsync in PostgreSQL.
// Raft's own log is always synced.
func startFleet(b *testing.B) *fleet.Fleet { return startFleetWith(b, fleet.Options{}) }

// startFleetWith runs a fleet with the shipped timers and further options.
func startFleetWith(b *testing.B, o fleet.Options) *fleet.Fleet {
	b.Helper()
	bin := product.Binary(b)
	dir, err := os.MkdirTemp("", "fyb")
	require.NoError(b, err)
	ctx, cancel := context.WithTimeout(context.Background(), trialBound)
	defer cancel()
	o.Dir, o.Binary, o.Trace, o.Env = dir, bin, true, append(o.Env, fleet.CheapJobs)
	f, err := fleet.Start(ctx, o)
	require.NoError(b, err)
	b.Cleanup(func() {
		stop, cancel := context.WithTimeout(context.Background(), trialBound)
		defer cancel()
		require.NoError(b, f.Stop(stop))
		require.NoError(b, os.RemoveAll(dir))
	})
	return f
}

// BenchmarkFailoverKill measures failover after kill -9 of a daemon that is the leader, runs the scheduler and has every agent's
// connection. The test's network relay drops ICMP errors from the dead process's port, so an election starts only after a timeout.
func BenchmarkFailoverKill(b *testing.B) {
	failovers(b, startFleet(b), kind{trials: trials, queued: jobsPerTrial, crowded: true}, killed, resumed)
}

// BenchmarkFailoverKillQuick is like BenchmarkFailoverKill, with the timers that docs/operations.md recommends for a quick failover.
func BenchmarkFailoverKillQuick(b *testing.B) {
	f := startFleetWith(b, fleet.Options{Timers: quickTimers})
	failovers(b, f, kind{trials: trials, queued: jobsPerTrial, crowded: true}, killed, resumed)
}

func killed(_ *fleet.Fleet, n *fleet.Node) error { return n.Kill() }

func resumed(ctx context.Context, _ *fleet.Fleet, n *fleet.Node) error { return n.Resume(ctx) }

// BenchmarkFailoverEarly is like BenchmarkFailoverKill, but runs the daemons in network namespaces. Packets to a killed
// daemon are then refused, so its peers start an election without waiting for a timeout. PostgreSQL runs with fsync, as
// in production. No jobs are submitted until the daemon is killed, because their CPU use would distort the measurement.
func BenchmarkFailoverEarly(b *testing.B) {
	if !fleet.Privileged() {
		b.Skip("not privileged: a relay between the daemons swallows refusals, so the elections wait for the timers")
	}
	f := startFleetWith(b, fleet.Options{Namespaces: true, Fsync: true})
	failovers(b, f, kind{trials: earlyTrials, rest: earlyRest, arriving: jobsArriving}, killed, resumed)
	campaigns := 0
	for _, n := range f.Nodes() {
		text, err := os.ReadFile(n.LogFile())
		require.NoError(b, err)
		campaigns += strings.Count(string(text), "campaigning early")
		for line := range strings.SplitSeq(string(text), "\n") {
			if strings.Contains(line, "an unresponsive leader was replaced without an early election by this node") && !strings.Contains(line, string(early.Behind)) {
				b.Log(n.Name, line) // The log lines explain why the election did not start early.
			}
		}
	}
	b.ReportMetric(float64(campaigns), "early-campaigns")
	require.GreaterOrEqual(b, campaigns, b.N*earlyTrials*9/10, "the timers were measured, too")
}

// BenchmarkFailoverCut partitions the scheduler's owner from the other daemons. It still reaches PostgreSQL and the agents.
func BenchmarkFailoverCut(b *testing.B) {
	failovers(b, startFleet(b), kind{trials: trials, queued: jobsPerTrial}, func(f *fleet.Fleet, n *fleet.Node) error { return f.Partition(n.Name, false) },
		func(_ context.Context, f *fleet.Fleet, n *fleet.Node) error {
			<-time.After(outage)
			return f.Heal(n.Name)
		})
}

// kind configures the trials of a benchmark.
type kind struct {
	trials   int
	rest     time.Duration // the pause between two faults
	queued   int           // the number of jobs that were queued or running when the fault was injected
	arriving int           // the number of jobs that are submitted right after the fault
	crowded  bool          // whether all agents are connected to the daemon that runs the scheduler
}

// failovers injects the fault repeatedly, and measures each failover.
func failovers(b *testing.B, f *fleet.Fleet, k kind, fault func(*fleet.Fleet, *fleet.Node) error, repair func(context.Context, *fleet.Fleet, *fleet.Node) error) {
	var last time.Time
	for range b.N {
		var all []steps
		for i := range k.trials {
			if k.rest > 0 {
				<-time.After(max(settle, k.rest-time.Since(last)))
			}
			s := trial(b, f, i, k, fault, repair)
			all, last = append(all, s), s.fault
		}
		report(b, all)
	}
}

// steps holds the times of one failover's stages, each counted from the fault.
type steps struct {
	fault time.Time

	noticed, campaigned, elected, barrier, granted, raised, reconciled, leased time.Duration
	active                                                                     time.Duration // when the last of the lost daemon's roles became active
	// moved is the time until all agents of the lost daemon had reconnected to another one. It is 0 if no agent had to reconnect.
	moved time.Duration
}

func trial(b *testing.B, f *fleet.Fleet, i int, k kind, fault func(*fleet.Fleet, *fleet.Node) error, repair func(context.Context, *fleet.Fleet, *fleet.Node) error) steps {
	ctx, cancel := context.WithTimeout(context.Background(), trialBound)
	defer cancel()
	submit := func(jobs, parts int) {
		for part := range parts {
			_, err := f.Submit(ctx, part, fleet.ShellRun(fmt.Sprintf("trial-%d", i), jobs/parts, jobScript))
			require.NoError(b, err)
		}
	}
	if k.crowded {
		crowd(ctx, b, f)
	}
	if k.queued > 0 {
		submit(k.queued, 4)
	}
	owner, before, err := f.RoleOwner(ctx, fsm.SchedulerLeader, 0)
	require.NoError(b, err)
	held := map[fsm.Role]fsm.Epoch{}
	for _, role := range fsm.BuiltinRoles() {
		n, epoch, err := f.RoleOwner(ctx, role, 0)
		require.NoError(b, err)
		if n == owner {
			held[role] = epoch
		}
	}
	at := time.Now()
	require.NoError(b, fault(f, owner))
	if k.arriving > 0 {
		submit(k.arriving, 1)
	}
	<-time.After(undisturbed)
	took, epoch, err := f.FirstLeaseAbove(ctx, before, at)
	require.NoError(b, err)
	s := dissect(b, f, owner, epoch, at)
	s.fault, s.leased = at, took
	for role, before := range held {
		n, epoch, err := f.RoleOwner(ctx, role, before)
		require.NoError(b, err)
		active := moment(b, n, role, epoch, trace.Active, at)
		require.Positive(b, active, "%s is not active in the trace", role)
		s.active = max(s.active, active)
	}
	require.NoError(b, repair(ctx, f, owner))
	_, err = owner.WaitStatus(ctx, "three healthy voters", func(s health.ClusterStatus) bool { return s.Quorum.VotersHealthy == 3 })
	require.NoError(b, err)
	require.NoError(b, f.WaitTerminal(ctx))
	for _, a := range f.Agents() {
		s.moved = max(s.moved, firstAfter(b, a, "linked to a daemon", at))
	}
	return s
}

// crowd restarts each agent until it connects to the daemon that owns the scheduler.
func crowd(ctx context.Context, b *testing.B, f *fleet.Fleet) {
	owner, _, err := f.RoleOwner(ctx, fsm.SchedulerLeader, 0)
	require.NoError(b, err)
	awaitCount(ctx, b, f, len(f.Agents()), `SELECT count(*) FROM forge.agents`)
	for _, a := range f.Agents() {
		for {
			var node, session string
			require.NoError(b, f.Query(ctx, `SELECT coalesce(node, ''), session FROM forge.agents WHERE id = $1`, []any{a.Name}, &node, &session))
			if node == owner.ID.String() {
				break
			}
			require.NoError(b, a.Kill())
			require.NoError(b, a.Start())
			awaitCount(ctx, b, f, 1, fmt.Sprintf(`SELECT count(*) FROM forge.agents WHERE id = '%s' AND session <> '%s' AND link IS NOT NULL`, a.Name, session))
		}
	}
}

// dissect reads the times of a failover's stages from the new owner's log and trace.
func dissect(b *testing.B, f *fleet.Fleet, old *fleet.Node, epoch fsm.Epoch, at time.Time) steps {
	var s steps
	for _, n := range f.Nodes() {
		if n == old {
			continue
		}
		step := func(kind trace.Kind) time.Duration { return moment(b, n, fsm.SchedulerLeader, epoch, kind, at) }
		if granted := step(trace.Grant); granted != 0 {
			s.granted, s.raised, s.reconciled = granted, step(trace.Fenced), step(trace.Active)
			s.noticed = firstAfter(b, n, "the TCP connection that detects the leader's death has closed", at)
			s.campaigned = firstAfter(b, n, "entering candidate state", at)
			s.elected = firstAfter(b, n, "entering leader state", at)
			s.barrier = firstAfter(b, n, "leadership established", at)
		}
	}
	return s
}

// moment finds the event with the given kind, role and epoch in n's trace. It returns how long after
// the given time the event happened, or 0 if there is no such event.
func moment(b *testing.B, n *fleet.Node, role fsm.Role, epoch fsm.Epoch, kind trace.Kind, at time.Time) time.Duration {
	events, err := trace.Read(n.TraceFile())
	require.NoError(b, err)
	for _, e := range trace.Select(events, role, epoch) {
		if e.Kind == kind {
			return time.Duration(e.Mono - trace.Mono(at))
		}
	}
	return 0
}

var stamp = regexp.MustCompile(`^\S+`)

// firstAfter finds when a process first logged a message after a moment.
func firstAfter(b *testing.B, n interface{ LogFile() string }, message string, at time.Time) time.Duration {
	text, err := os.ReadFile(n.LogFile())
	require.NoError(b, err)
	for line := range strings.SplitSeq(string(text), "\n") {
		if !strings.Contains(line, message) {
			continue
		}
		if t, err := time.Parse(time.RFC3339Nano, stamp.FindString(line)); err == nil && t.After(at) {
			return t.Sub(at)
		}
	}
	return 0
}

func report(b *testing.B, all []steps) {
	column := func(pick func(steps) time.Duration) []time.Duration {
		var out []time.Duration
		for _, s := range all {
			out = append(out, pick(s))
		}
		slices.Sort(out)
		return out
	}
	leased := column(func(s steps) time.Duration { return s.leased })
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(leased[len(leased)/2].Seconds()*1000, "p50-ms")
	b.ReportMetric(leased[len(leased)-1].Seconds()*1000, "max-ms")
	waited := column(func(s steps) time.Duration { return s.leased - s.reconciled })
	b.ReportMetric(waited[len(waited)/2].Seconds()*1000, "after-active-p50-ms")
	b.ReportMetric(waited[len(waited)-1].Seconds()*1000, "after-active-max-ms")
	active := column(func(s steps) time.Duration { return s.active })
	b.ReportMetric(active[len(active)/2].Seconds()*1000, "all-roles-p50-ms")
	b.ReportMetric(active[len(active)-1].Seconds()*1000, "all-roles-max-ms")
	b.Logf("%d trials; moments after the fault, p50 / max in ms", len(all))
	for _, row := range []struct {
		name string
		pick func(steps) time.Duration
	}{
		{"lifeline ended", func(s steps) time.Duration { return s.noticed }},
		{"agents moved", func(s steps) time.Duration { return s.moved }},
		{"campaign begun", func(s steps) time.Duration { return s.campaigned }},
		{"leader elected", func(s steps) time.Duration { return s.elected }},
		{"barrier passed", func(s steps) time.Duration { return s.barrier }},
		{"role granted", func(s steps) time.Duration { return s.granted }},
		{"fence raised", func(s steps) time.Duration { return s.raised }},
		{"reconciled", func(s steps) time.Duration { return s.reconciled }},
		{"first lease", func(s steps) time.Duration { return s.leased }},
		{"all roles active", func(s steps) time.Duration { return s.active }},
	} {
		c := column(row.pick)
		b.Logf("  %-16s %7.0f / %7.0f", row.name, c[len(c)/2].Seconds()*1000, c[len(c)-1].Seconds()*1000)
	}
}
