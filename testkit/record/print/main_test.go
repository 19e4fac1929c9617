// This file tests that the table covers only the selected commits, and is not printed if they cannot be determined.

package main

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/record"
)

func TestRecordedFaultCountsArePrinted(t *testing.T) {
	file := filepath.Join(t.TempDir(), "record.jsonl")
	require.NoError(t, record.Counts{{Suite: "processes", Fault: "kill the owner", Count: 3}, {Suite: "s", Fault: "kill", Count: 4}}.Append(file))
	show := func() (string, error) {
		var out strings.Builder
		err := show(t.Context(), &out, file)
		return out.String(), err
	}
	t.Chdir(t.TempDir()) // Run outside of a Git repository, as in an unpacked source archive.
	require.NoError(t, exec.Command("git", "init", "-q").Run())
	require.NoError(t, exec.Command("git", "-c", "user.name=somebody", "-c", "user.email=somebody@localhost", "commit", "-q", "--allow-empty", "-m", "first").Run())
	t.Setenv(record.SinceEnv, "nosuch")
	printed, err := show()
	require.ErrorContains(t, err, "nosuch")
	require.Empty(t, printed)
	t.Chdir(t.TempDir())
	printed, err = show()
	require.NoError(t, err)
	rows := map[string]string{}
	for line := range strings.Lines(printed) {
		cells := regexp.MustCompile(" {2,}").Split(strings.TrimSpace(line), -1)
		rows[cells[0]+", "+cells[1]] = strings.Join(cells[2:], " ")
	}
	require.Equal(t, "3 of 20 owed: NOT REACHED", rows["processes, kill the owner"])
	require.Equal(t, "4", rows["s, kill"])
	// The required fault counts are listed even for suites that never ran, or that this machine cannot run.
	require.Equal(t, "0 of 1 owed: NOT REACHED", rows["soak, an hour flat"])
	require.Equal(t, "0 of 5 owed: NOT REACHED", rows["processes, the leader's disk full"])
	require.Len(t, rows, len(record.Owed())+1)
}
