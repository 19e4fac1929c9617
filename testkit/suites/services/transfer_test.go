//go:build e2e

// This file sends large amounts of data through env exec, as a database dump or restore does.

package services

import (
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// newExecTeam starts a test fleet with one host and a deployed service. It also returns the daemons,
// beginning with the one to which the host is connected.
func newExecTeam(t testing.TB, opts fleet.Options) (*team, []*fleet.Node) {
	opts.Hosts, opts.Secrets = 1, true
	m := newTeam(t, opts, "rollout: {watch: 0s}")
	m.sh("printf only-for-the-service | forgeyard secret set TOKEN --env shop/production")
	m.rollout("deploy", m.release("", "health: {steady: 100ms}\nsecrets: [TOKEN]"), "--wait")
	nodes := m.Nodes()
	i := slices.IndexFunc(nodes, func(n *fleet.Node) bool { return m.holds(`SELECT node = $1 FROM forge.hosts`, n.ID.String()) })
	nodes[0], nodes[i] = nodes[i], nodes[0]
	return m, nodes
}

func TestExecSurvivesTheLossOfDaemonsDuringATransfer(t *testing.T) {
	t.Parallel()
	const size = 96 << 20
	m, nodes := newExecTeam(t, fleet.Options{})
	data := func() io.Reader { return io.LimitReader(rand.NewChaCha8([32]byte{}), size) }
	cmd := m.shell(fmt.Sprintf("FORGEYARD_ENDPOINTS=%s,%s,%s forgeyard env exec -i shop/production cat",
		nodes[1].Endpoint(), nodes[0].Endpoint(), nodes[2].Endpoint()))
	var errs strings.Builder
	cmd.Stdin, cmd.Stderr = data(), &errs
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())

	got, want := sha256.New(), sha256.New()
	// Take down the daemon to which the host is connected, and then one to which it may have reconnected.
	for _, n := range []*fleet.Node{nodes[0], nodes[1]} {
		_, err = io.CopyN(got, out, size/4)
		require.NoError(t, err)
		require.NoError(t, n.Kill())
		// Read more than the buffers between the host and the client can hold, so that the transfer must continue without the killed daemon.
		_, err = io.CopyN(got, out, size/5)
		require.NoError(t, err)
		require.NoError(t, n.Resume(t.Context()))
	}
	_, err = io.Copy(got, out)
	require.NoError(t, err)
	require.NoError(t, cmd.Wait(), errs.String())
	_, err = io.Copy(want, data())
	require.NoError(t, err)
	require.Equal(t, want.Sum(nil), got.Sum(nil))
}

// peakMiB returns the most memory that a process has had.
func peakMiB(t testing.TB, pid int) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	require.NoError(t, err)
	kib, err := strconv.ParseFloat(string(regexp.MustCompile(`VmHWM:\s+(\d+)`).FindSubmatch(status)[1]), 64)
	require.NoError(t, err)
	return kib / 1024
}

// cpuSeconds returns the processor time that the daemons and the host have used.
func (m *team) cpuSeconds() (sum float64) {
	const ticksPerSecond, userTime, systemTime = 100, 11, 12
	pids := []int{m.Hosts()[0].Keeper.PID(), m.Hosts()[0].Link.PID()}
	for _, n := range m.Nodes() {
		pids = append(pids, n.PID())
	}
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		require.NoError(m.t, err)
		_, afterName, _ := strings.Cut(string(stat), ") ")
		for _, field := range strings.Fields(afterName)[userTime : systemTime+1] {
			ticks, err := strconv.ParseFloat(field, 64)
			require.NoError(m.t, err)
			sum += ticks / ticksPerSecond
		}
	}
	return sum
}

// BenchmarkExecThroughput measures `env exec` through the daemon to which the host is connected, and through another daemon.
func BenchmarkExecThroughput(b *testing.B) {
	const size = 500_000_000
	m, nodes := newExecTeam(b, fleet.Options{Unrelayed: true})
	var callerMiB float64
	for i, way := range []string{"direct", "relayed"} {
		for direction, line := range map[string]string{
			"out": "%s forgeyard env exec shop/production -- head -c %d /dev/zero | wc -c",
			"in":  "head -c %[2]d /dev/zero | %[1]s forgeyard env exec -i shop/production -- wc -c",
		} {
			cmd, began := m.shell(fmt.Sprintf(line, "FORGEYARD_ENDPOINTS="+nodes[i].Endpoint(), size)), time.Now()
			cpu := m.cpuSeconds()
			out, err := cmd.CombinedOutput()
			require.NoError(b, err, "%s", out)
			b.ReportMetric(size/1e6/time.Since(began).Seconds(), way+"-"+direction+"-MB/s")
			cpu = m.cpuSeconds() - cpu + (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
			b.ReportMetric(cpu/(size/1e9), way+"-"+direction+"-cpu-s/GB")
			require.Equal(b, fmt.Sprintln(size), string(out))
			callerMiB = max(callerMiB, float64(cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)/1024)
		}
	}
	b.ReportMetric(callerMiB, "caller-MiB")
	b.ReportMetric(peakMiB(b, m.Hosts()[0].Keeper.PID()), "keeper-MiB")
}
