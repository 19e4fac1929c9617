//go:build chaos

// This file measures the resource use of a fleet's processes from /proc, /metrics and PostgreSQL.

package chaos

import (
	"bufio"
	"fmt"
	"math"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// figure is one measured resource.
type figure struct {
	name string
	flat Flat
}

// These functions define the measured resources, and how much each may grow over the measured time.
func memory() figure      { return figure{"anonymous MiB", Flat{Share: 0.10, Least: 8}} } // measured for each agent, and for all daemons together
func threads() figure     { return figure{"threads", Flat{Share: 0.10, Least: 3}} }
func descriptors() figure { return figure{"file descriptors", Flat{Share: 0.05, Least: 6}} } // measured for each agent, and for all daemons together
func connections() figure { return figure{"database connections", Flat{Least: 3}} }          // measured for all daemons together

// goroutines returns the figure for the goroutines of all daemons. Its limit leaves room for the QUIC connections and streams that
// come and go after faults. Each connection between daemons needs about ten goroutines, and the total varies by about 35.
func goroutines() figure { return figure{"goroutines", Flat{Least: 35}} }

// part returns a figure (a measured quantity) for one component of the preceding total. It has no
// growth limit, because it only serves to show which component grew.
func part(name string) figure { return figure{"  of them " + name, Flat{Least: math.Inf(1)}} }

// series holds the samples of one resource for one process, or for all daemons together.
type series struct {
	process string
	figure  figure
	samples []Sample
}

// measures holds all time series that a test measures on a fleet.
type measures struct {
	w     *scenario.World
	start time.Time
	pids  map[string]int
	all   []*series
}

func newMeasures(t *testing.T, w *scenario.World) *measures {
	t.Helper()
	m := &measures{w: w, start: time.Now(), pids: map[string]int{}}
	for _, n := range w.Nodes() {
		m.pids[n.Name] = n.PID()
	}
	for _, a := range w.Agents() {
		m.pids[a.Name] = a.PID()
	}
	return m
}

// take samples every resource. No fault may be in progress.
func (m *measures) take(t *testing.T) {
	t.Helper()
	// A daemon uses more of these resources while it leads, owns a role or serves agents. Faults move that work between daemons, so only the sum is checked.
	var allocated, files, running, sessions float64
	byPool := map[string]float64{}
	for _, n := range m.w.Nodes() {
		require.Equal(t, m.pids[n.Name], n.PID(), "%s was replaced; see %s", n.Name, n.LogFile())
		open := m.sessions(t, n.Name)
		counted := withoutRetained(open)
		for _, pool := range counted {
			sessions++
			byPool[pool]++
		}
		retained := float64(len(open) - len(counted))
		files += m.addShare(n.Name, descriptors(), openFiles(t, n.PID())-retained)
		allocated += m.addShare(n.Name, memory(), anonymousMiB(t, n.PID()))
		running += m.addShare(n.Name, goroutines(), metric(t, n.Endpoint()+"/metrics", "go_goroutines"))
	}
	m.add("daemons", descriptors(), files)
	m.add("daemons", memory(), allocated)
	m.add("daemons", goroutines(), running)
	m.add("daemons", connections(), sessions)
	for _, pool := range []string{"app", "fenced", "leases", "reserved"} {
		m.add("daemons", part(pool), byPool[pool])
	}
	for _, a := range m.w.Agents() {
		require.Equal(t, m.pids[a.Name], a.PID())
		m.add(a.Name, memory(), anonymousMiB(t, a.PID()))
		m.add(a.Name, descriptors(), openFiles(t, a.PID()))
		m.add(a.Name, threads(), status(t, a.PID(), "Threads"))
	}
}

// addShare records one daemon's share of a total, without a limit, and returns it.
func (m *measures) addShare(node string, f figure, value float64) float64 {
	m.add(node, figure{f.name, Flat{Least: math.Inf(1)}}, value)
	return value
}

// withoutRetained takes the pool names of a daemon's sessions, and omits those that fit into the fenced, leases and reserved pools.
// These pools fill when roles or agents move to the daemon, and retain idle sessions for ten minutes. In a short soak
// that looks like steady growth, so only sessions beyond the pools' sizes count. The sizes are the defaults of roles/store.
func withoutRetained(pools []string) (counted []string) {
	room := map[string]int{"fenced": 6, "leases": 3, "reserved": 5}
	for _, pool := range pools {
		if room[pool] > 0 {
			room[pool]--
			continue
		}
		counted = append(counted, pool)
	}
	return counted
}

// sessions returns the pool name of each of a daemon's PostgreSQL sessions.
func (m *measures) sessions(t *testing.T, node string) (pools []string) {
	t.Helper()
	require.NoError(t, m.w.Query(t.Context(), `SELECT array_agg(split_part(application_name, ' ', 3))
		FROM pg_stat_activity WHERE application_name LIKE $1`, []any{"forgeyard " + node + " %"}, &pools))
	require.NotEmpty(t, pools, "no session of %s is found", node)
	return pools
}

// anonymousMiB returns a process's resident memory without the pages of its binary, which the kernel drops and reloads at will.
func anonymousMiB(t *testing.T, pid int) float64 {
	t.Helper()
	return status(t, pid, "RssAnon") / 1024
}

func openFiles(t *testing.T, pid int) float64 {
	t.Helper()
	open, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid))
	require.NoError(t, err)
	return float64(len(open))
}

func (m *measures) add(process string, f figure, value float64) {
	s := Sample{time.Since(m.start), value}
	for _, have := range m.all {
		if have.process == process && have.figure.name == f.name {
			have.samples = append(have.samples, s)
			return
		}
	}
	m.all = append(m.all, &series{process, f, []Sample{s}})
}

// flat prints every series, and fails the test if one of them keeps growing.
func (m *measures) flat(t *testing.T) {
	t.Helper()
	var steep []string
	t.Logf("%-9s %-21s %9s %9s %9s %9s %9s", "process", "figure", "first", "median", "last", "growth", "allowed")
	for _, s := range m.all {
		trend, err := s.figure.flat.Of(s.samples)
		t.Logf("%-9s %-21s %9.1f %9.1f %9.1f %9.1f %9.1f", s.process, s.figure.name, trend.First, trend.Median, trend.Last, trend.Growth, trend.Allowed)
		if err != nil {
			t.Log("its samples:", s.samples)
			steep = append(steep, fmt.Sprintf("%s, %s: %v", s.process, s.figure.name, err))
		}
	}
	require.Empty(t, steep)
}

// status returns the numeric value of a field in /proc/PID/status.
func status(t *testing.T, pid int, field string) float64 {
	t.Helper()
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		if name, value, _ := strings.Cut(line, ":"); name == field {
			v, err := strconv.ParseFloat(strings.Fields(value)[0], 64)
			require.NoError(t, err)
			return v
		}
	}
	require.Failf(t, "no such field", "%s of process %d", field, pid)
	return 0
}

// metric reads the value of a Prometheus metric that has no labels.
func metric(t *testing.T, url, name string) float64 {
	t.Helper()
	resp, err := http.Get(url)
	require.NoError(t, err)
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	for lines.Scan() {
		if rest, found := strings.CutPrefix(lines.Text(), name+" "); found {
			v, err := strconv.ParseFloat(rest, 64)
			require.NoError(t, err)
			return v
		}
	}
	require.NoError(t, lines.Err())
	require.Failf(t, "no such figure", "%s at %s", name, url)
	return 0
}
