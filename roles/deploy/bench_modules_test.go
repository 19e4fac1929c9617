//go:build e2e

// This benchmark measures the cost of the example modules on three real daemons.

package deploy_test

import (
	"context"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	processes "github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// idleRun is a run whose label no agent has, so that no job competes for the processor.
const idleRun = `{"name":"r","jobs":[{"name":"j","argv":["true"],"labels":["none"]}]}`

// BenchmarkModules has a fixed size: run it with -benchtime 1x.
func BenchmarkModules(b *testing.B) {
	forgeyard := scenario.Binary(b)
	_, examples := buildExamples(b, forgeyard)
	f := startProcesses(b, processes.Options{Binary: forgeyard, Fsync: true})
	owner, _, others := f.settled()
	deployed := false
	run := func(name string, needsModules bool, measure func(*testing.B)) {
		b.Run(name, func(b *testing.B) {
			if f.t = b; needsModules && !deployed {
				f.api(owner).deploy(examples)
			}
			measure(b)
			deployed = true
		})
	}
	run("Compile", false, func(b *testing.B) {
		before, began := f.term(), time.Now()
		defer keepBusy(b, 8)()
		f.api(owner).deploy(examples)
		b.ReportMetric(time.Since(began).Seconds(), "deploy-s")
		b.ReportMetric(float64(f.term()-before), "elections")
	})
	run("Admission", true, func(b *testing.B) {
		a := f.api(owner)
		for range 500 {
			status, text := a.do(http.MethodPost, "/v1/runs", []byte(idleRun))
			require.Equal(b, http.StatusCreated, status, text)
		}
		b.ReportMetric(a.meanAdmission(), "mean-ms")
	})
	run("Hook", true, func(b *testing.B) {
		var took []time.Duration
		for range 11 {
			body := largePush(1e6)
			began := time.Now()
			f.pushStartsRun(body)
			took = append(took, time.Since(began))
		}
		b.ReportMetric(milliseconds(took, 0.5), "p50-ms")
	})
	run("Restart", true, func(b *testing.B) {
		var used []time.Duration
		for range 5 {
			f.restart(others[0])
			used = append(used, processorTime(others[0].PID()))
		}
		b.ReportMetric(milliseconds(used, 0.5), "cpu-ms")
	})
}

// keepBusy starts processes that burn CPU until the returned function is called, and for at most a minute.
func keepBusy(b *testing.B, count int) (stop func()) {
	ctx, cancel := context.WithTimeout(b.Context(), time.Minute)
	for range count {
		cmd := exec.CommandContext(ctx, "sh", "-c", "while kill -0 $PPID; do :; done")
		require.NoError(b, cmd.Start())
		b.Cleanup(func() { _ = cmd.Wait() }) // The error is ignored, because Wait only reports that the process was killed.
	}
	return cancel
}

// term is the highest Raft term of any daemon.
func (f *processFleet) term() (term uint64) {
	for _, n := range f.Nodes() {
		s, err := n.Status(f.t.Context())
		require.NoError(f.t, err)
		term = max(term, s.Term)
	}
	return term
}

// meanAdmission is the mean time of the example policy's calls on one daemon, in milliseconds.
func (a api) meanAdmission() float64 {
	_, metrics := a.do(http.MethodGet, "/metrics", nil)
	read := func(series string) float64 {
		found := regexp.MustCompile(`module_call_seconds_` + series + `\{module="admission.policy"\} (\S+)`).FindStringSubmatch(metrics)
		require.NotNil(a.t, found, series)
		value, err := strconv.ParseFloat(found[1], 64)
		require.NoError(a.t, err)
		return value
	}
	return 1000 * read("sum") / read("count")
}

// processorTime returns the CPU time of a process and its children, including those that have exited.
func processorTime(pid int) (used time.Duration) {
	const tick = 10 * time.Millisecond
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		text, _ := os.ReadFile(path) // The error is ignored, because the process may have exited.
		// Count the fields of /proc/PID/stat from after the process's name. Field 1 is then the parent's pid, and 11 to 14 are the user and
		// system time of the process and of its children that have exited.
		fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
		if len(fields) < 15 || path != "/proc/"+strconv.Itoa(pid)+"/stat" && fields[1] != strconv.Itoa(pid) {
			continue
		}
		for _, field := range fields[11:15] {
			ticks, _ := strconv.Atoi(field)
			used += time.Duration(ticks) * tick
		}
	}
	return used
}
