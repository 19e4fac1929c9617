//go:build e2e && linux

// This file measures Nomad under the same work as the fleet: idle, one job at a time, many short jobs, and a killed
// leader.

package benchmarks

import (
	"os/exec"
	"testing"
	"time"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// Nomad is measured fewer times than Forgeyard, because each of its measurements takes longer.
const (
	nomadSubmissions = 15
	nomadShortJobs   = 32 // the number of jobs in one round
	nomadTrials      = 3
)

// BenchmarkNomad measures Nomad for comparison. Each sub-benchmark corresponds to a benchmark of Forgeyard.
func BenchmarkNomad(b *testing.B) {
	if _, err := exec.LookPath("nomad"); err != nil || !fleet.Privileged() {
		b.Skip("needs nomad in PATH, and privileges for its network namespace")
	}
	n := startNomad(b)
	b.Run("IdleDaemon", func(b *testing.B) {
		pid := n.agents[n.leader(b)].Process.Pid
		<-time.After(idleAfter)
		before := cpuTime(b, pid)
		<-time.After(idleFor)
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(100*(cpuTime(b, pid)-before).Seconds()/idleFor.Seconds(), "leader-cpu-%")
		b.ReportMetric(resident(b, pid), "leader-MiB")
	})
	b.Run("FirstCommand", func(b *testing.B) {
		reportFirstCommands(b, nomadSubmissions, func(i int, script string) { n.submit(b, i%nomadServers, 1, script) }, func() { n.awaitQuiet(b) })
	})
	b.Run("ShortJobs", func(b *testing.B) {
		var rates []float64
		for range shortRounds {
			clock, began := newClockFile(b), time.Now()
			n.submit(b, 0, nomadShortJobs, clock.script())
			clock.await(b, nomadShortJobs)
			n.awaitQuiet(b)
			rates = append(rates, nomadShortJobs/time.Since(began).Seconds())
		}
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(median(rates), "jobs/s")
	})
	// In this setup, connections to the dead leader are refused at once instead of timing out. That can only improve Nomad's result.
	b.Run("FailoverKill", func(b *testing.B) {
		var took []float64
		for range nomadTrials {
			leader, clock := n.leader(b), newClockFile(b)
			at := time.Now()
			n.kill(leader)
			n.submit(b, (leader+1)%nomadServers, 1, clock.script())
			took = append(took, milliseconds(clock.await(b, 1).Sub(at)))
			n.start(b, leader)
			n.leader(b)
			n.awaitQuiet(b)
		}
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(median(took), "p50-ms")
	})
	b.Run("Rough", func(b *testing.B) { rough(b, n) })
}
