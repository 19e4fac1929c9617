//go:build e2e

// This file compares the latency of running a command on an agent with that of a read-only command.

package benchmarks

import (
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/product"
)

// BenchmarkRunExec times `run list` and `run exec` alternately, on an idle fleet whose PostgreSQL uses fsync.
func BenchmarkRunExec(b *testing.B) {
	f := startFleetWith(b, fleet.Options{Fsync: true})
	var lists, execs []time.Duration
	for range 41 {
		<-time.After(200 * time.Millisecond) // Let the fleet become idle again.
		lists = append(lists, timeCommand(b, command(b, f, "run", "list")))
		execs = append(execs, timeCommand(b, command(b, f, "run", "exec", "--", "true")))
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(milliseconds(middle(lists)), "list-p50-ms")
	b.ReportMetric(milliseconds(middle(execs)), "exec-p50-ms")
	b.ReportMetric(middle(execs).Seconds()/middle(lists).Seconds(), "x-list")
}

// command returns a forgeyard CLI command that connects to the fleet's first daemon.
func command(b *testing.B, f *fleet.Fleet, args ...string) *exec.Cmd {
	return exec.CommandContext(b.Context(), product.Binary(b), append([]string{"--endpoint", f.Nodes()[0].Endpoint()}, args...)...)
}

func timeCommand(b *testing.B, cmd *exec.Cmd) time.Duration {
	began := time.Now()
	out, err := cmd.CombinedOutput()
	require.NoError(b, err, "%s: %s", cmd, out)
	return time.Since(began)
}

func middle(times []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(times))[len(times)/2]
}
