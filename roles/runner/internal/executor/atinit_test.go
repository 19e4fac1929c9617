// These tests cover a supervisor process that does its work during package initialization, before main is called.

package executor

import (
	"bytes"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// The job supervisor must run during package initialization. If execution reached this test binary's
// main, it would reject the supervisor's command-line argument.
func TestSupervisorRunsFromInitWithoutReachingMain(t *testing.T) {
	var out bytes.Buffer
	x := Process{Supervisor: []string{os.Args[0], supervisor.AtInit}}.Run(t.Context(), Task{Lease: "l", Dir: t.TempDir(), Steps: []model.Step{
		{Name: "first", Argv: []string{"sh", "-c", "echo one$FORGEYARD_SUPERVISOR"}}, {Name: "second", Argv: []string{"sh", "-c", "exit 3"}},
	}}, &out)
	require.Equal(t, Exit{Code: new(3), Step: "second"}, x)
	require.Equal(t, "== step first\none\n== step second\n", out.String())

	text, err := exec.Command(os.Args[0], supervisor.AtInit).CombinedOutput()
	require.Error(t, err)
	require.Contains(t, string(text), "flag provided but not defined")
}

// supervisor.Shell duplicates model.Shell, because importing package model would slow the supervisor's startup. The two must stay equal.
func TestSupervisorAndJobScriptsUseTheSameShell(t *testing.T) {
	require.Equal(t, model.Shell, supervisor.Shell)
}
