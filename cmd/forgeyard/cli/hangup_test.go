// This file tests, with real processes, that a command finishes its clean-up when its terminal or its reader is gone.

package cli

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"
)

// cleanUpVariable makes the test binary a CLI, and names the file that its clean-up writes.
const cleanUpVariable = "FORGEYARD_TEST_CLEAN_UP"

// slowCleanUp is a command that prints until it is interrupted. Its clean-up prints too, and ends with its input.
func slowCleanUp(file string) *cobra.Command {
	return &cobra.Command{Use: "address", RunE: func(c *cobra.Command, _ []string) error {
		for c.Context().Err() == nil {
			fmt.Println("working")
		}
		fmt.Println("cleaning up")
		fmt.Fprintln(os.Stderr, "cleaning up")
		_, _ = io.Copy(io.Discard, os.Stdin) // Only its end matters.
		fmt.Println("cleaned up")
		if err := os.WriteFile(file, nil, 0o600); err != nil {
			return err
		}
		return c.Context().Err()
	}}
}

func TestCleanUpOutlastsAClosedTerminalOrPipe(t *testing.T) {
	if file := os.Getenv(cleanUpVariable); file != "" {
		ctx, _ := signal.NotifyContext(context.Background(), os.Interrupt)
		os.Exit(Run(ctx, System(), Deps{HostAddress: slowCleanUp(file)}, []string{"host", "address"}))
	}
	// Under nohup, the children would otherwise inherit SIGHUP as ignored.
	caught := make(chan os.Signal, 1)
	signal.Notify(caught, syscall.SIGHUP)
	defer signal.Stop(caught)

	const closePipe = syscall.Signal(0)
	for name, c := range map[string]struct {
		first, duringCleanUp syscall.Signal
		code                 int
		said                 string
	}{
		"two hangups":              {syscall.SIGHUP, syscall.SIGHUP, ExitInterrupted, "error: interrupted\n"},
		"Ctrl-C, then a hangup":    {syscall.SIGINT, syscall.SIGHUP, ExitInterrupted, "error: interrupted\n"},
		"Ctrl-C, which ends tee":   {syscall.SIGINT, closePipe, exitBrokenPipe, ""},
		"a closed pipe":            {closePipe, syscall.SIGHUP, exitBrokenPipe, ""},
		"a hangup, and no readers": {syscall.SIGHUP, closePipe, exitBrokenPipe, ""},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "cleaned")
			test, _, _ := strings.Cut(t.Name(), "/")
			child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+test+"$")
			child.Env = append(os.Environ(), cleanUpVariable+"="+file)
			input, err := child.StdinPipe()
			require.NoError(t, err)
			output, err := child.StdoutPipe()
			require.NoError(t, err)
			notes, err := child.StderrPipe()
			require.NoError(t, err)
			require.NoError(t, child.Start())
			happen := func(s syscall.Signal) {
				if s == closePipe {
					require.NoError(t, output.Close())
				} else {
					require.NoError(t, child.Process.Signal(s))
				}
			}

			lines := bufio.NewScanner(output)
			require.True(t, lines.Scan())
			happen(c.first)
			for lines.Scan() && lines.Text() != "cleaning up" {
			}
			said := bufio.NewReader(notes)
			line, _ := said.ReadString('\n')
			require.Equal(t, "cleaning up\n", line)
			happen(c.duringCleanUp)
			require.NoError(t, input.Close())

			rest, err := io.ReadAll(said)
			require.NoError(t, err)
			require.Error(t, child.Wait())
			require.FileExists(t, file)
			require.Equal(t, c.code, child.ProcessState.ExitCode())
			require.Equal(t, c.said, string(rest))
		})
	}
}

func TestProcessesAndRemoteProgramsKeepTheirOwnSignals(t *testing.T) {
	deps := Deps{
		Daemon: &cobra.Command{Use: "daemon"}, Agent: &cobra.Command{Use: "agent"},
		TrustedAgent: &cobra.Command{Use: "agent"}, HostKeep: &cobra.Command{Use: "keep"},
	}
	deps.Agent.AddCommand(&cobra.Command{Use: "supervise"})
	root := New(deps)
	for line, want := range map[string]bool{
		"agent supervise": true, "host keep": true, "standalone": true, "env exec": true, "run exec": true,
		"env replicate": false, "env undo": false, "fleet grow": false, "recipe install": false, "ship": false,
	} {
		c, _, err := root.Find(strings.Fields(line))
		require.NoError(t, err)
		require.Equal(t, want, deps.keepsItsSignals(c), line)
	}
}
