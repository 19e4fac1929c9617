// This file compares Forgeyard with River on leases, completions and submissions, and measures growing numbers of
// agents.

package peers

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

const (
	rounds = 5 // rounds is the number of measurements of each compared system. The systems alternate, so that background load affects both.
	many   = 10
	few    = 2 // few is how many thousand jobs a round with real agents runs. It is small because an agent syncs its journal twice per job.
	// atOnce is the limit on concurrent jobs for both of the compared systems.
	atOnce = 1000
)

// durable starts a PostgreSQL server with fsync on. Both of the systems being compared use this setup.
func durable(b *testing.B, settings ...string) *postgres.Server {
	b.Helper()
	dir, err := os.MkdirTemp("/tmp", "fypeers")
	require.NoError(b, err)
	srv, err := postgres.Start(b.Context(), postgres.Options{
		Dir: dir, Fsync: true, Remove: true, Extra: append([]string{"max_wal_size=4GB", "shared_buffers=512MB"}, settings...),
	})
	require.NoError(b, err)
	b.Cleanup(func() { require.NoError(b, srv.Stop(context.WithoutCancel(b.Context()))) })
	return srv
}

// BenchmarkLeaseAndComplete runs thousands of queued jobs in four setups: River with no-op workers, and Forgeyard
// with minimal agents, with real agents, and with real agents over QUIC. Inserting the jobs is not timed.
func BenchmarkLeaseAndComplete(b *testing.B) {
	for _, way := range []struct {
		name      string
		thousands int
		start     func(*plane, *testing.B) (stop func())
	}{
		{"bare", many, func(p *plane, b *testing.B) func() { return p.bare(b, 2, atOnce/2) }},
		{"agents", few, func(p *plane, b *testing.B) func() { return p.inMemory(b, 2, atOnce/2) }},
		{"quic", few, func(p *plane, b *testing.B) func() { return p.overQUIC(b, 2, atOnce/2) }},
	} {
		b.Run(way.name, func(b *testing.B) {
			srv := durable(b)
			river, fleet := newRiver(b, srv, "river", atOnce), newPlane(b, srv, "plane")
			stop := way.start(fleet, b)
			defer stop()
			for range b.N {
				var theirs, ours []float64
				var theirCost, ourCost cost
				jobs := way.thousands * 1000
				for range rounds {
					river.tidy(b)
					fleet.tidy(b)
					river.insert(b, jobs)
					theirCost.add(b, srv, fleet.super, func() { theirs = append(theirs, float64(jobs)/river.drain(b).Seconds()) })
					fleet.insert(b, way.thousands)
					ourCost.add(b, srv, fleet.super, func() { ours = append(ours, float64(jobs)/fleet.drain(b).Seconds()) })
					fleet.allSucceeded(b)
				}
				b.Logf("a job costs %s; in River %s", ourCost.perJob(rounds*jobs), theirCost.perJob(rounds*jobs))
				compare(b, "jobs/s", ours, theirs)
			}
		})
	}
}

// BenchmarkSubmit compares submitting a run of 1,000 jobs to Forgeyard with inserting 1,000 jobs through InsertMany of the job queue River.
func BenchmarkSubmit(b *testing.B) {
	srv := durable(b)
	river, fleet := newRiver(b, srv, "river", 1), newPlane(b, srv, "plane")
	spec := thousand()
	for range b.N {
		var theirs, ours []float64
		var theirCost, ourCost cost
		for range 10 * rounds {
			theirCost.add(b, srv, fleet.super, func() {
				began := time.Now()
				river.insert(b, 1000)
				theirs = append(theirs, 1000/time.Since(began).Seconds())
			})
			ourCost.add(b, srv, fleet.super, func() {
				began := time.Now()
				_, _, err := runner.Submit(b.Context(), fleet.store, spec, "")
				require.NoError(b, err)
				ours = append(ours, 1000/time.Since(began).Seconds())
			})
		}
		b.Logf("a job costs %s; in River %s", ourCost.perJob(len(ours)*1000), theirCost.perJob(len(theirs)*1000))
		compare(b, "jobs/s", ours, theirs)
	}
}

// BenchmarkAgents runs 10,000 jobs with growing numbers of minimal agents and a constant total capacity.
func BenchmarkAgents(b *testing.B) {
	for _, n := range []int{2, 20, 200} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			fleet := newPlane(b, durable(b), "plane")
			stop := fleet.bare(b, n, atOnce/n)
			defer stop()
			for range b.N {
				var ours []float64
				for range rounds {
					fleet.tidy(b)
					fleet.insert(b, many)
					ours = append(ours, many*1000/fleet.drain(b).Seconds())
					fleet.allSucceeded(b)
				}
				slices.Sort(ours)
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(ours[len(ours)/2], "jobs/s")
				b.Logf("%d agents: %.0f jobs/s, from %.0f to %.0f in %d rounds", n, ours[len(ours)/2], ours[0], ours[len(ours)-1], len(ours))
			}
		})
	}
}

// compare reports two systems' measurements over several benchmark rounds. It gives each system's
// median and range, the ratio of the medians, and the ratios within each round.
func compare(b *testing.B, unit string, ours, theirs []float64) {
	b.Helper()
	ratios := make([]float64, len(ours))
	for i := range ours {
		ratios[i] = ours[i] / theirs[i]
	}
	for _, s := range [][]float64{ours, theirs, ratios} {
		slices.Sort(s)
	}
	middle := len(ours) / 2
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(ours[middle], unit)
	b.ReportMetric(theirs[middle], "river-"+unit)
	b.ReportMetric(ratios[middle], "x-river")
	b.Logf("%d rounds each, median (least to most): %.0f (%.0f to %.0f) beside %.0f (%.0f to %.0f) %s; ratio %.2f (%.2f to %.2f)",
		len(ours), ours[middle], ours[0], ours[len(ours)-1], theirs[middle], theirs[0], theirs[len(theirs)-1], unit,
		ratios[middle], ratios[0], ratios[len(ratios)-1])
}
