// This file has helpers that start `forgeyard dev`, run the commands that it suggests, and check that it leaves nothing
// behind.

package cli

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// stopPromise is the documented time within which `forgeyard dev` stops after Ctrl-C.
const stopPromise = 20 * time.Second

// dev is a running `forgeyard dev`.
type dev struct {
	*fleet.Process
	t         *testing.T
	exe, temp string
	out       string // file of its output
	dir       string // the fleet's directory
}

// startDev starts a fleet on free ports and waits for its banner.
func startDev(t *testing.T, exe, temp, out string, flags ...string) *dev {
	t.Helper()
	p, err := fleet.StartProcess("dev", exe, append([]string{"dev", "--port", "0"}, flags...), []string{"TMPDIR=" + temp}, temp, out)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Kill()) })
	d := &dev{Process: p, t: t, exe: exe, temp: temp, out: out}
	require.Eventually(t, func() bool { return strings.Contains(d.output(), "Stop with Ctrl-C.") || !p.Running() },
		5*time.Minute, 50*time.Millisecond, "no banner") // The timeout is long, because the example may have to compile the standard library.
	require.True(t, p.Running(), d.output())
	b, err := os.ReadFile(d.pointer())
	require.NoError(t, err)
	d.dir = string(b)
	return d
}

func (d *dev) output() string {
	b, err := os.ReadFile(d.out)
	require.NoError(d.t, err)
	return string(b)
}

// pointer returns the path of the file that tells subcommands where the dev fleet is.
func (d *dev) pointer() string {
	found, err := filepath.Glob(filepath.Join(d.temp, "forgeyard-dev.*"))
	require.NoError(d.t, err)
	require.Len(d.t, found, 1)
	return found[0]
}

// suggested returns the commands in the banner, without their descriptions.
func (d *dev) suggested() (lines []string) {
	_, rest, ok := strings.Cut(d.output(), "Try next:\n")
	require.True(d.t, ok)
	rest, _, ok = strings.Cut(rest, "Stop with Ctrl-C.")
	require.True(d.t, ok)
	for line := range strings.Lines(rest) {
		command, _, _ := strings.Cut(strings.TrimSpace(line), "  ")
		lines = append(lines, command)
	}
	return lines
}

// shell returns a command that runs the given line as a user would in a second terminal, after evaluating the output of `forgeyard dev env`.
func (d *dev) shell(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", "-c", `eval "$(`+d.exe+` dev env)"; exec `+line)
	cmd.Dir, cmd.Env = "/", environment("TMPDIR="+d.temp)
	return cmd
}

// try runs a command line that `forgeyard dev` has suggested, and asserts that it succeeds and prints something.
func (d *dev) try(line string) {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.t.Context(), commandBound)
	defer cancel()
	cmd := d.shell(ctx, line)
	var errs strings.Builder
	cmd.Stderr = &errs
	out, err := cmd.Output()
	require.NoError(d.t, err, "%s\n%s%s", line, out, errs.String())
	require.NotEmpty(d.t, out, line)
	require.NotContains(d.t, string(out), "\x1b", "a pipe gets no colour")
}

// watch runs a command line that keeps printing until Ctrl-C.
func (d *dev) watch(line string) {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.t.Context(), commandBound)
	defer cancel()
	cmd := d.shell(ctx, line)
	pipe, err := cmd.StdoutPipe()
	require.NoError(d.t, err)
	require.NoError(d.t, cmd.Start())
	first := make([]byte, 1<<10)
	n, err := pipe.Read(first)
	require.NoError(d.t, err)
	require.Contains(d.t, string(first[:n]), "ClusterStatus")
	require.NoError(d.t, cmd.Process.Signal(os.Interrupt))
	_ = cmd.Wait()
	require.Equal(d.t, 130, cmd.ProcessState.ExitCode(), "interrupted")
}

// gone requires that no process of the fleet is left.
func (d *dev) gone() {
	d.t.Helper()
	eventually(d.t, "no process of the fleet is left", func() bool { return len(processes(d.t, d.dir)) == 0 })
}

// slack is the factor by which the tests relax a documented time limit.
const slack = 3
