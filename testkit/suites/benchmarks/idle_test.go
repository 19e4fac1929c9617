//go:build e2e

// What an idle daemon costs.

package benchmarks

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

const (
	idleAfter = 4 * time.Second  // the start is over by then
	idleFor   = 15 * time.Second // how long CPU time is counted
)

// BenchmarkIdleDaemon reports resident memory, CPU and context switches of the leader and of the busier follower
// in a fleet without work. Where it is privileged the daemons reach each other directly, as in production. Otherwise
// a relay is between them, which passes no lifelines.
func BenchmarkIdleDaemon(b *testing.B) { idleDaemons(b, "") }

// BenchmarkIdleDaemonQuick is the cost of the timers of BenchmarkFailoverKillQuick.
func BenchmarkIdleDaemonQuick(b *testing.B) { idleDaemons(b, quickTimers) }

func idleDaemons(b *testing.B, timers string) {
	f := startFleetWith(b, fleet.Options{Namespaces: fleet.Privileged(), Timers: timers})
	leader, err := f.Leader(b.Context())
	require.NoError(b, err)
	<-time.After(idleAfter)
	for range b.N {
		before := map[*fleet.Node]usage{}
		for _, n := range f.Nodes() {
			before[n] = usageOf(b, n.PID())
		}
		<-time.After(idleFor)
		figures := map[string]float64{}
		for _, n := range f.Nodes() {
			now, part := usageOf(b, n.PID()), "follower"
			if n == leader {
				part = "leader"
			}
			for unit, v := range map[string]float64{
				"-cpu-%":      100 * (now.cpu - before[n].cpu).Seconds() / idleFor.Seconds(),
				"-switches/s": float64(now.switches-before[n].switches) / idleFor.Seconds(),
				"-MiB":        resident(b, n.PID()),
			} {
				figures[part+unit] = max(figures[part+unit], v)
			}
		}
		for unit, v := range figures {
			b.ReportMetric(v, unit)
		}
	}
	b.ReportMetric(0, "ns/op")
}

// usage is what the threads of a process have used so far.
type usage struct {
	cpu      time.Duration
	switches int64
}

// usageOf reads the scheduler's own counts: /proc/PID/stat has only hundredths of a second.
func usageOf(b *testing.B, pid int) (sum usage) {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	require.NoError(b, err)
	require.NotEmpty(b, threads)
	for _, file := range threads {
		text, err := os.ReadFile(file)
		require.NoError(b, err)
		var ran, waited, switches int64
		_, err = fmt.Sscan(string(text), &ran, &waited, &switches)
		require.NoError(b, err)
		sum.cpu += time.Duration(ran)
		sum.switches += switches
	}
	return sum
}

func cpuTime(b *testing.B, pid int) time.Duration { return usageOf(b, pid).cpu }

func resident(b *testing.B, pid int) float64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	require.NoError(b, err)
	for line := range strings.SplitSeq(string(text), "\n") {
		if kb, ok := strings.CutPrefix(line, "VmRSS:"); ok {
			n, err := strconv.Atoi(strings.Fields(kb)[0])
			require.NoError(b, err)
			return float64(n) / 1024
		}
	}
	b.Fatal("no VmRSS")
	return 0
}
