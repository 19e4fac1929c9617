//go:build e2e

// This file measures how long the roles are not active when an operator transfers leadership.

package benchmarks

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// BenchmarkPlannedHandOver transfers leadership 100 times while jobs are queued. The metric "gap" runs from when the first old
// role instance goes inactive until the last new one is active. That can understate the downtime, because the database may fence
// an old instance earlier. The metric "from-grant" is an upper bound: it starts at the first new grant, if that is earlier.
func BenchmarkPlannedHandOver(b *testing.B) {
	f := startFleet(b)
	var changes []model.Change
	for i := range 100 {
		_, err := f.Submit(b.Context(), i, fleet.ShellRun("load", jobsArriving, jobScript))
		require.NoError(b, err)
		var c model.Change
		require.NoError(b, f.Nodes()[0].Call(b.Context(), http.MethodPost, "/v1/cluster/transfer-leader",
			model.MemberRequest{}, &c))
		require.Empty(b, c.Verdict.Warnings)
		changes = append(changes, c)
		<-time.After(300 * time.Millisecond) // Give every node time to report to the new leader.
	}
	type step struct {
		kind  trace.Kind
		epoch fsm.Epoch
	}
	at := map[step]int64{}
	for _, n := range f.Nodes() {
		events, err := trace.Read(n.TraceFile())
		require.NoError(b, err)
		for _, e := range events {
			at[step{e.Kind, e.Epoch}] = e.Mono
		}
	}
	times := func(kind trace.Kind, p model.Placement) (out []int64) {
		for _, owner := range p.Roles {
			require.Contains(b, at, step{kind, owner.Epoch})
			out = append(out, at[step{kind, owner.Epoch}])
		}
		return out
	}
	samples := map[string][]float64{}
	for _, c := range changes {
		inactive, active := slices.Min(times(trace.Inactive, c.Before)), slices.Max(times(trace.Active, c.After))
		samples["gap"] = append(samples["gap"], float64(max(0, active-inactive))/1e6)
		samples["from-grant"] = append(samples["from-grant"], float64(active-min(inactive, slices.Min(times(trace.Grant, c.After))))/1e6)
		samples["command"] = append(samples["command"], float64(c.TookMS))
	}
	for name, ms := range samples {
		slices.Sort(ms)
		b.ReportMetric(ms[len(ms)/2], name+"-p50-ms")
		b.ReportMetric(ms[len(ms)*99/100-1], name+"-p99-ms")
	}
	b.ReportMetric(float64(len(changes[0].After.Roles)), "roles")
}
