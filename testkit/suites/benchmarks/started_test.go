//go:build e2e

// This file measures the time from the submission of a job to its first step, on a fleet that has nothing else to do.

package benchmarks

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// submissions is the number of jobs. Each is submitted after the previous one has ended, to each daemon in turn.
const submissions = 300

// BenchmarkSubmitToStarted measures the time from the start of a job's submission to each later stage, with fsync enabled in PostgreSQL. The stages
// are the insert, the daemon's reply, the lease, its acceptance, the start as recorded by the agent, and the job's own first reading of the clock.
func BenchmarkSubmitToStarted(b *testing.B) {
	f := startFleetWith(b, fleet.Options{Fsync: true})
	for range b.N {
		var inserted, answered, leased, accepted, started, running []time.Duration
		began := map[string]time.Time{} // when the submission of each job began
		for i := range submissions {
			ctx, cancel := context.WithTimeout(context.Background(), trialBound)
			spec := model.RunSpec{Name: "started", Jobs: []model.JobSpec{{Name: "clock", Argv: []string{"date", "+%s%N"}}}}
			at := time.Now()
			run, err := f.Submit(ctx, i, spec)
			require.NoError(b, err)
			answered = append(answered, time.Since(at))
			<-time.After(40 * time.Millisecond) // Wait before polling, which opens a connection and would compete with the job's start for a core.
			require.NoError(b, f.WaitTerminal(ctx))
			var job, text string
			var insertedAt, leasedAt, acceptedAt time.Time
			require.NoError(b, f.Query(ctx, `SELECT l.job_id, convert_from(l.output_tail, 'UTF8'), j.queued_at, l.leased_at, l.accepted_at
				FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id WHERE j.run_id = $1 AND l.outcome = 'succeeded'`, []any{run.ID}, &job, &text, &insertedAt, &leasedAt, &acceptedAt))
			inserted, leased, accepted = append(inserted, insertedAt.Sub(at)), append(leased, leasedAt.Sub(at)), append(accepted, acceptedAt.Sub(at))
			began[job] = at
			lines := strings.Fields(text)
			clock, err := strconv.ParseInt(lines[len(lines)-1], 10, 64)
			require.NoError(b, err, text)
			running = append(running, time.Unix(0, clock).Sub(at))
			cancel()
		}
		for _, a := range f.Agents() {
			started = append(started, starts(b, a, began)...)
		}
		require.Len(b, started, submissions)
		b.ReportMetric(0, "ns/op")
		for _, row := range []struct {
			name  string
			times []time.Duration
		}{{"inserted", inserted}, {"answered", answered}, {"leased", leased}, {"accepted", accepted}, {"started", started}, {"running", running}} {
			slices.Sort(row.times)
			p50, p99 := milliseconds(row.times[len(row.times)/2]), milliseconds(row.times[len(row.times)*99/100])
			b.ReportMetric(p50, row.name+"-p50-ms")
			b.ReportMetric(p99, row.name+"-p99-ms")
			b.Logf("%-8s p50 %.1f ms, p99 %.1f ms, from %.1f to %.1f ms", row.name, p50, p99,
				milliseconds(row.times[0]), milliseconds(row.times[len(row.times)-1]))
		}
	}
}

// starts returns each job's delay from the beginning of its submission to its start, according to the agent's journal.
func starts(b *testing.B, a *fleet.Agent, began map[string]time.Time) (after []time.Duration) {
	entries, err := a.Journal()
	require.NoError(b, err)
	for _, e := range entries {
		if at, ok := began[e.Job]; ok && e.What == runner.EntryStart {
			after = append(after, time.Duration(e.Mono-trace.Mono(at)))
		}
	}
	return after
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1000 }
