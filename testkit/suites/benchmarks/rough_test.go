//go:build e2e && linux

// This file measures pauses of the leader and slow disks, with the same steps for a fleet and for Nomad.

package benchmarks

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/slowdisk"
)

const (
	slowDiskTrials = 3
	// slowBefore is how long the disks are slow before the leader is killed. It is long enough for the cooldown between two early elections to pass.
	slowBefore = 10 * time.Second
)

// servers are three servers under test, numbered from 0.
type servers interface {
	// leader waits until all servers agree on a leader.
	leader(b *testing.B) int
	term(b *testing.B) int
	pid(i int) int
	kill(i int)
	start(b *testing.B, i int)
	// offer makes one attempt to submit a job through a server.
	offer(ctx context.Context, i, count int, script string) error
}

func BenchmarkRough(b *testing.B) {
	rough(b, daemons{startFleetWith(b, fleet.Options{Unrelayed: true, Fsync: true})})
}

// rough runs the benchmarks with slow disks and pauses. The pauses come last, because they lengthen a fleet's timeouts for some minutes.
func rough(b *testing.B, s servers) {
	for _, fsync := range []time.Duration{10, 50, 150, 500} {
		b.Run(fmt.Sprintf("Fsync%d", fsync), func(b *testing.B) {
			var took []float64
			for len(took) < slowDiskTrials && !slices.Contains(took, milliseconds(trialBound)) {
				took = append(took, milliseconds(failoverOnSlowDisks(b, s, fsync*time.Millisecond)))
			}
			b.Log("trials in ms:", took)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(median(took), "p50-ms")
			b.ReportMetric(slices.Max(took), "max-ms")
		})
	}
	b.Run("Pauses", func(b *testing.B) {
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(electionsUnderPauses(b, s, 10, 350*time.Millisecond, 2030*time.Millisecond), "short-elections")
		b.ReportMetric(electionsUnderPauses(b, s, 12, 700*time.Millisecond, 5*time.Second), "first-minute-elections")
		b.ReportMetric(electionsUnderPauses(b, s, 12, 700*time.Millisecond, 5*time.Second), "second-minute-elections")
	})
}

// electionsUnderPauses repeatedly pauses the current leader with SIGSTOP. It returns the increase of the Raft term, as a count of elections.
func electionsUnderPauses(b *testing.B, s servers, times int, pause, every time.Duration) float64 {
	before := s.term(b)
	for range times {
		next, pid := time.After(every), s.pid(s.leader(b))
		require.NoError(b, syscall.Kill(pid, syscall.SIGSTOP))
		<-time.After(pause)
		require.NoError(b, syscall.Kill(pid, syscall.SIGCONT))
		<-next
	}
	return float64(s.term(b) - before)
}

// failoverOnSlowDisks returns the time from killing the leader to the first command of a new job, or trialBound if no
// job has started by then.
func failoverOnSlowDisks(b *testing.B, s servers, fsync time.Duration) time.Duration {
	leader, clock := s.leader(b), newClockFile(b)
	others := []int{(leader + 1) % 3, (leader + 2) % 3}
	undo := slowdisk.Delay(b, fsync, s.pid(others[0]), s.pid(others[1]))
	<-time.After(slowBefore)
	require.Equal(b, leader, s.leader(b), "the slow disks have caused an election")
	defer func() {
		undo()
		s.start(b, leader)
	}()

	ctx, cancel := context.WithTimeout(b.Context(), trialBound)
	defer cancel()
	killed := time.Now()
	s.kill(leader)
	for accepted := false; ctx.Err() == nil; <-time.After(50 * time.Millisecond) {
		accepted = accepted || s.offer(ctx, others[0], 1, clock.script()) == nil
		if text, _ := os.ReadFile(string(clock)); len(text) > 0 {
			return clock.await(b, 1).Sub(killed)
		}
	}
	return trialBound
}

// daemons adapts a Forgeyard fleet to the benchmarks' `servers` interface.
type daemons struct{ *fleet.Fleet }

func (d daemons) leader(b *testing.B) int {
	ctx, cancel := context.WithTimeout(b.Context(), trialBound)
	defer cancel()
	require.NoError(b, d.WaitHealthy(ctx))
	leader, err := d.Leader(ctx)
	require.NoError(b, err)
	return slices.Index(d.Nodes(), leader)
}

func (d daemons) term(b *testing.B) int {
	status, err := d.Nodes()[d.leader(b)].Status(b.Context())
	require.NoError(b, err)
	return int(status.Term)
}

func (d daemons) pid(i int) int { return d.Nodes()[i].PID() }

func (d daemons) kill(i int) { _ = d.Nodes()[i].Kill() } // The error is ignored, because start fails if the daemon still runs.

func (d daemons) start(b *testing.B, i int) { require.NoError(b, d.Nodes()[i].Resume(b.Context())) }

func (d daemons) offer(ctx context.Context, i, count int, script string) error {
	return d.Nodes()[i].Call(ctx, "POST", "/v1/runs", fleet.ShellRun("rough", count, script), nil)
}

func (n *nomad) pid(i int) int { return n.agents[i].Process.Pid }

func (n *nomad) term(b *testing.B) int {
	var self struct {
		Stats struct{ Raft struct{ Term string } }
	}
	require.NoError(b, n.call(b.Context(), n.leader(b), "GET", "/v1/agent/self", nil, &self))
	term, err := strconv.Atoi(self.Stats.Raft.Term)
	require.NoError(b, err)
	return term
}
