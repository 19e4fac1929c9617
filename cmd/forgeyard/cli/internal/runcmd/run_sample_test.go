// This file tests the run file that run init writes.

package runcmd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"

	"github.com/stretchr/testify/require"
)

// The sample in the help must be a valid run file.
func TestSampleRunFileIsValid(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sample.yaml")
	require.NoError(t, os.WriteFile(path, []byte(sampleRun), 0o600))
	spec, err := (&app{&shell.App{}}).readSpec(path)
	require.NoError(t, err)
	require.NoError(t, spec.Validate())
	require.Len(t, spec.Jobs, 2)
}
