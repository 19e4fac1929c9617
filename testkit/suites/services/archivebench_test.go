//go:build e2e

// This file benchmarks `forgeyard ship` with a large image archive. The baseline is the last released Forgeyard version.

package services

import (
	"cmp"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
)

// BenchmarkShipArchive measures `forgeyard ship` with a large image archive, in the current and the previous Forgeyard version. The
// archive has 2 GB, unless ARCHIVE_MB is set. The current version runs with a /tmp of only a twentieth of that size, whereas the previous
// one needs a real disk. The reported peak memory is an upper bound, because on Linux a child process inherits its parent's peak.
func BenchmarkShipArchive(b *testing.B) {
	megabytes, err := strconv.Atoi(cmp.Or(os.Getenv("ARCHIVE_MB"), "2000"))
	require.NoError(b, err)
	m := newTeam(b, fleet.Options{Nodes: 1, Hosts: 1, Fsync: true, Unrelayed: true}, "")
	m.write("service.yaml", "port: 80")
	m.sh("cp forgeyard current; cp '" + released.Binary(b) + "' previous")
	const ship, rounds = " ship " + production + " --commit none --no-deploy --image shop.tar", 3
	commands := [][2]string{
		{"previous", "TMPDIR=/var/tmp ./previous" + ship},
		{"current", fmt.Sprintf("unset TMPDIR; unshare -rm sh -ec 'mount -t tmpfs -o size=%dk tmpfs /tmp; ./current%s'", megabytes*50, ship)},
	}
	took, peakKB := map[string]time.Duration{}, map[string]int64{}
	for range rounds {
		for _, command := range commands {
			m.sh(pushes.ArchiveScript(megabytes))
			name, cmd, began := command[0], m.shell(command[1]), time.Now()
			out, err := cmd.CombinedOutput()
			require.NoError(b, err, strings.TrimSpace(string(out)))
			took[name] += time.Since(began) / rounds
			peakKB[name] = max(peakKB[name], cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss)
		}
	}
	for name := range took {
		b.ReportMetric(took[name].Seconds(), name+"-s")
		b.ReportMetric(float64(peakKB[name])*1024/1e6, name+"-MB")
	}
	b.ReportMetric(took["current"].Seconds()/took["previous"].Seconds(), "x-previous")
	b.ReportMetric(0, "ns/op")
}
