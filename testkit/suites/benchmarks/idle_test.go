//go:build e2e

// This file measures what an idle daemon costs.

package benchmarks

import (
	"fmt"
	"net/http"
	"net/http/httptest"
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
	idleAfter = 4 * time.Second  // A daemon has finished starting after this time.
	idleFor   = 15 * time.Second // how long CPU time is counted
)

// BenchmarkIdleDaemon measures resident memory, CPU time and context switches in an idle fleet. It reports them for
// the Raft leader, and for the busier of the two followers. When it runs as root, the daemons connect directly, as
// in production. Otherwise they use a UDP relay, and lack the TCP connections that detect a peer's death.
func BenchmarkIdleDaemon(b *testing.B) { idleDaemons(b, fleet.Options{}, idleFor) }

// BenchmarkIdleDaemonQuick measures an idle daemon with the short timers of BenchmarkFailoverKillQuick.
func BenchmarkIdleDaemonQuick(b *testing.B) {
	idleDaemons(b, fleet.Options{Timers: quickTimers}, idleFor)
}

// BenchmarkIdleDaemonReporting measures an idle daemon with a notification receiver, which makes it run doctor's checks
// periodically. It measures one whole period.
func BenchmarkIdleDaemonReporting(b *testing.B) {
	idleDaemons(b, fleet.Options{Receivers: []string{quietReceiver(b)}}, 45*time.Second)
}

// quietReceiver returns the configuration of a fake chat receiver that accepts every notification.
func quietReceiver(b *testing.B) string {
	chat := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	b.Cleanup(chat.Close)
	return fmt.Sprintf(`Slack(name: "chat", url: %q)`, chat.URL)
}

func idleDaemons(b *testing.B, o fleet.Options, span time.Duration) {
	o.Namespaces = fleet.Privileged()
	f := startFleetWith(b, o)
	leader, err := f.Leader(b.Context())
	require.NoError(b, err)
	<-time.After(idleAfter)
	for range b.N {
		before := map[*fleet.Node]usage{}
		for _, n := range f.Nodes() {
			before[n] = usageOf(b, n.PID())
		}
		<-time.After(span)
		figures := map[string]float64{}
		for _, n := range f.Nodes() {
			now, part := usageOf(b, n.PID()), "follower"
			if n == leader {
				part = "leader"
			}
			for unit, v := range map[string]float64{
				"-cpu-%":      100 * (now.cpu - before[n].cpu).Seconds() / span.Seconds(),
				"-switches/s": float64(now.switches-before[n].switches) / span.Seconds(),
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

// usageOf reads the kernel scheduler's counters, because /proc/PID/stat has only hundredths of a second.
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

func resident(b *testing.B, pid int) float64 { return memoryOf(b, pid, "VmRSS:") }

// memoryOf returns a field of a process's status in MiB.
func memoryOf(b *testing.B, pid int, field string) float64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	require.NoError(b, err)
	for line := range strings.SplitSeq(string(text), "\n") {
		if kb, ok := strings.CutPrefix(line, field); ok {
			n, err := strconv.Atoi(strings.Fields(kb)[0])
			require.NoError(b, err)
			return float64(n) / 1024
		}
	}
	b.Fatal("no " + field)
	return 0
}
