//go:build e2e

// This file measures the cost of a rollout in a fleet with many idle environments.

package services

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// BenchmarkBesideEnvironments measures a rollout alone, and then with 1,000 idle environments that select other hosts.
func BenchmarkBesideEnvironments(b *testing.B) {
	m := newTeam(b, fleet.Options{Fsync: true}, "rollout: {watch: 0s}")
	median := func() float64 {
		var took []time.Duration
		for range trials + 1 {
			version := m.release("", "health: {http: /up, steady: 0s}")
			switched, begun := m.switches(version), time.Now()
			r := m.rollout("deploy", version)
			switched()
			took = append(took, m.rollout("receipt", r.ID).FinishedAt.Sub(begun))
		}
		slices.Sort(took[1:])
		return took[1+trials/2].Seconds() * 1000
	}
	alone := median()
	m.run("env", "set", m.write("other.yaml", "name: other/0\nhosts: env=other\nlisten: 8080"))
	require.True(b, m.holds(`WITH made AS (INSERT INTO forge.environments (name, settings, set_by)
		SELECT 'other/' || n, settings || jsonb_build_object('name', 'other/' || n), set_by FROM forge.environments, generate_series(1, 999) n WHERE name = 'other/0' RETURNING 1)
		SELECT count(*) = 999 FROM made`))
	beside := median()
	b.ReportMetric(alone, "alone-ms")
	b.ReportMetric(beside, "beside-ms")
	b.ReportMetric(beside/alone, "x-alone")
	b.ReportMetric(0, "ns/op")
}
