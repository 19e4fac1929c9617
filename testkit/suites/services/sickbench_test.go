//go:build e2e

// This file measures a rollout one minute after the leader's connection to PostgreSQL has become slow.

package services

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func BenchmarkSickDaemon(b *testing.B) {
	m := newTeam(b, fleet.Options{Fsync: true}, "rollout: {watch: 0s}")
	ship := func() time.Duration {
		var took []time.Duration
		for range trials {
			begun := time.Now()
			m.rollout("deploy", m.release("", "health: {http: /up, steady: 0s}"), "--wait")
			took = append(took, time.Since(begun))
		}
		b.Log("from release create to the end of env deploy --wait:", took)
		slices.Sort(took)
		return took[len(took)/2]
	}
	before := ship()
	sick, err := m.Leader(b.Context())
	require.NoError(b, err)
	sick.Proxy().Delay(300 * time.Millisecond)
	defer sick.Proxy().Delay(0)
	<-time.After(time.Minute)
	after := ship()
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(before.Seconds()*1000, "before-ms")
	b.ReportMetric(after.Seconds()*1000, "after-ms")
	b.ReportMetric(after.Seconds()/before.Seconds(), "x-before")
}
