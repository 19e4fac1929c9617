// This file tests that outdated launchers are deleted. A launcher is the copy of this binary that runs inside containers.

package container

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCleanupKeepsOnlyTheCurrentAndPreviousLauncherBinaries(t *testing.T) {
	dir := t.TempDir()
	for age, name := range []string{"own", "previous", "older", "oldest.new"} {
		at := time.Now().Add(-time.Duration(age) * time.Hour)
		require.NoError(t, os.Mkdir(filepath.Join(dir, name), 0o755))
		require.NoError(t, os.Chtimes(filepath.Join(dir, name), at, at))
	}
	require.NoError(t, trimLaunchers(filepath.Join(dir, "own")))
	left, err := filepath.Glob(filepath.Join(dir, "*"))
	require.NoError(t, err)
	require.Equal(t, []string{filepath.Join(dir, "own"), filepath.Join(dir, "previous")}, left)
}
