//go:build e2e

// This file tests the commands of forgeyard dev, and stopping it at any moment.

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// TestDevFleetRestartsAfterBeingKilled kills a `forgeyard dev` process. A second dev fleet must then start despite what the first has left behind.
func TestDevFleetRestartsAfterBeingKilled(t *testing.T) {
	exe, temp, logs := product(t), scratch(t), scratch(t)
	victim := startDev(t, exe, temp, filepath.Join(logs, "first"))
	require.GreaterOrEqual(t, len(processes(t, victim.dir)), 6, "three daemons, two agents, PostgreSQL")
	require.NoError(t, victim.Kill())
	victim.gone()
	o := command(t, exe, environment("TMPDIR="+temp), "dev", "status")
	require.Equal(t, 1, o.code, "no fleet answers: %s", o.stdout)

	d := startDev(t, exe, temp, filepath.Join(logs, "second"))
	require.Contains(t, d.output(), "removed "+victim.dir)
	require.NoDirExists(t, victim.dir)
	lines := d.suggested()
	require.GreaterOrEqual(t, len(lines), 5, d.output())
	for _, line := range lines {
		began := time.Now()
		if strings.Contains(line, "--watch") {
			d.watch(line)
		} else {
			d.try(line)
		}
		t.Logf("%-45s %s", line, time.Since(began).Round(10*time.Millisecond))
	}

	missing := command(t, exe, environment("TMPDIR="+temp), "dev", "crash", "roles/Nobody")
	require.Equal(t, 1, missing.code)
	require.Contains(t, missing.stderr, "list the paths with: forgeyard actors")

	for _, step := range [][2]string{
		{"pause", `paused +\d+ +ok`}, {"resume", `running +\d+ +ok`}, {"partition", `running +\d+ +cut`},
		{"kill", `dead +- +cut`}, {"heal", `dead +- +ok`}, {"resume", `running +\d+ +ok`},
	} {
		d.try("forgeyard dev " + step[0] + " host-2")
		status := command(t, exe, environment("TMPDIR="+temp), "dev", "status")
		require.Regexp(t, `\nhost-2 +`+step[1]+` +127.0.0.12\n`, status.stdout, step[0])
	}

	began := time.Now()
	require.NoError(t, d.Signal(syscall.SIGINT))
	require.Zero(t, d.ExitCode(), d.output())
	t.Logf("Ctrl-C: %s", time.Since(began).Round(10*time.Millisecond))
	require.Less(t, time.Since(began), slack*stopPromise)
	require.Empty(t, processes(t, d.dir))
	left, err := os.ReadDir(temp)
	require.NoError(t, err)
	require.Empty(t, left)
	require.Contains(t, d.output(), "stopped; removed "+d.dir)
}

// A fleet that is interrupted while it starts must clean up like one that was ready.
func TestDevCleansUpWhenInterruptedWhileStarting(t *testing.T) {
	exe, temp, logs := product(t), scratch(t), scratch(t)
	out := filepath.Join(logs, "out")
	p, err := fleet.StartProcess("dev", exe, []string{"dev", "--port", "0"}, []string{"TMPDIR=" + temp}, temp, out)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Kill()) })
	eventually(t, "PostgreSQL is up", func() bool { return len(grep(t, out, "postgres   ready")) > 0 })
	require.NoError(t, p.Signal(syscall.SIGINT))
	require.Equal(t, 130, p.ExitCode())
	eventually(t, "no process is left", func() bool { return len(processes(t, temp)) == 0 })
	left, err := os.ReadDir(temp)
	require.NoError(t, err)
	require.Empty(t, left)
}
