//go:build e2e

// This file measures the agent's share of the time from a submission to a job's start.

package benchmarks

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/runner/runnertest"
)

// givenLink is a dialer that always returns the same link.
type givenLink struct{ runner.Uplink }

func (g givenLink) Dial(context.Context, string) (runner.Uplink, error) { return g.Uplink, nil }

// BenchmarkOfferToRunning measures an agent's latency. It plays the daemon over an in-memory connection, and the agent uses real
// supervisors. It measures the time from each job offer to its answer, and from the Start message to the job's first reading of the clock.
func BenchmarkOfferToRunning(b *testing.B) {
	up, daemon := runnertest.Pipe(nil)
	processes := runner.NewPrestarted(runner.Process{Supervisor: []string{os.Args[0], runner.SuperviseAtInit}})
	defer processes.Close()
	a, err := runner.NewAgent(runner.AgentConfig{Endpoints: []string{"127.0.0.1:1"}, Dialer: givenLink{up}, Dir: b.TempDir(), Slots: 1, Executor: processes})
	require.NoError(b, err)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	var agent sync.WaitGroup
	defer agent.Wait()
	defer cancel()
	defer daemon.Close()
	agent.Go(func() {
		if err := a.Run(ctx); err != nil {
			b.Error(err)
		}
	})
	exchange := func(m runner.Message) runner.Message {
		require.NoError(b, daemon.Send(ctx, m))
		for {
			m, err := daemon.Receive(ctx)
			require.NoError(b, err)
			if m.Hello == nil && m.Beat == nil {
				return m
			}
		}
	}
	require.NoError(b, daemon.Send(ctx, runner.Message{Welcome: &runner.Welcome{TTL: time.Minute, Every: time.Minute}}))

	var answered, running []time.Duration
	pause := time.NewTicker(50 * time.Millisecond) // Pause between offers, so that the agent is idle when each one arrives.
	defer pause.Stop()
	for i := range submissions {
		<-pause.C
		lease, at := fmt.Sprint("lease-", i), time.Now()
		answer := exchange(runner.Message{Offer: &runner.Offer{
			Lease: lease, Role: 1, Generation: 1, Epoch: 1, Timeout: time.Minute, Steps: []model.Step{{Argv: []string{"date", "+%s%N"}}},
		}})
		answered = append(answered, time.Since(at))
		require.NotNil(b, answer.Answer)
		at = time.Now()
		report := exchange(runner.Message{Start: &runner.Start{Lease: lease, Granted: true}})
		require.NotNil(b, report.Complete)
		clock, err := strconv.ParseInt(strings.TrimSpace(string(report.Complete.Tail)), 10, 64)
		require.NoError(b, err)
		running = append(running, time.Unix(0, clock).Sub(at))
		require.NoError(b, daemon.Send(ctx, runner.Message{Completed: &runner.Completed{Lease: lease, Accepted: true}}))
	}
	b.ReportMetric(0, "ns/op")
	for name, times := range map[string][]time.Duration{"answered": answered, "running": running} {
		slices.Sort(times)
		b.ReportMetric(milliseconds(times[len(times)/2]), name+"-p50-ms")
		b.ReportMetric(milliseconds(times[len(times)*99/100]), name+"-p99-ms")
	}
}
