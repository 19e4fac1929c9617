//go:build e2e

// This file measures what a command costs a whole fleet. A busy machine changes CPU time far less than wall time.
// The benchmarks that use it have a PID namespace of their own.

package services

import (
	"os"
	"slices"
	"time"

	"github.com/prometheus/procfs"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// cost is the median time of a command, and its mean CPU time in all processes, less that of the fleet at rest.
type cost struct{ wall, cpu time.Duration }

type meter struct {
	*team
	atRest float64 // in cores
}

// cpuOf returns the CPU time of a process without its children, or 0 if it has exited.
func cpuOf(pid int) time.Duration {
	const schedulerClock = 2 // See clock_getcpuclockid in the C library.
	var used unix.Timespec
	_ = unix.ClockGettime(int32(^pid<<3|schedulerClock), &used)
	return time.Duration(used.Nano())
}

func (m *meter) processes() (all []procfs.ProcStat) {
	found, err := procfs.AllProcs()
	require.NoError(m.t, err)
	for _, p := range found {
		if stat, err := p.Stat(); err == nil {
			all = append(all, stat)
		}
	}
	return all
}

// cpu returns the CPU time of all processes so far, except for the benchmark's own.
func (m *meter) cpu() (sum time.Duration) {
	const tick = 10 * time.Millisecond
	for _, p := range m.processes() {
		if p.PID != os.Getpid() {
			sum += cpuOf(p.PID) + time.Duration(p.CUTime+p.CSTime)*tick
		}
	}
	var children unix.Rusage
	require.NoError(m.t, unix.Getrusage(unix.RUSAGE_CHILDREN, &children))
	return sum + time.Duration(children.Utime.Nano()+children.Stime.Nano())
}

// growth returns by how much a counter grows in a second.
func growth[T time.Duration | int64](period time.Duration, counter func() T) float64 {
	before, began := counter(), time.Now()
	<-time.After(period)
	return float64(counter()-before) / time.Since(began).Seconds()
}

func cores(period time.Duration, cpu func() time.Duration) float64 {
	return growth(period, cpu) / float64(time.Second)
}

// rest measures the fleet at rest, for the following calls of measure.
func (m *meter) rest() { m.atRest = cores(5*time.Second, m.cpu) }

// measure runs a line of the shell so many times.
func (m *meter) measure(rounds int, line string) cost {
	var walls []time.Duration
	before, began := m.cpu(), time.Now()
	for range rounds {
		start := time.Now()
		m.sh("{ " + line + "\n} >/dev/null")
		walls = append(walls, time.Since(start))
	}
	idle := time.Duration(m.atRest * float64(time.Since(began)))
	slices.Sort(walls)
	return cost{walls[rounds/2], max(m.cpu()-before-idle, time.Millisecond) / time.Duration(rounds)}
}

// transactions counts those of the fleet's database.
func (m *meter) transactions() (n int64) {
	const sql = `SELECT xact_commit + xact_rollback FROM pg_stat_database WHERE datname = current_database()`
	require.NoError(m.t, m.Query(m.t.Context(), sql, nil, &n))
	return n
}
