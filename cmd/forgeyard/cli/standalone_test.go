// This file tests how forgeyard standalone finds its database.

package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

func TestStandaloneNeedsTheLocalPostgresOnlyForItsFirstStart(t *testing.T) {
	t.Setenv("PATH", t.TempDir()) // Neither sudo nor psql is found.
	a, dir, local := &app{App: &shell.App{}}, t.TempDir(), setup.Database{Admin: setup.LocalPostgres, Name: "forgeyard"}
	_, err := a.writeStandalone(t.Context(), dir, local)
	require.Error(t, err)
	require.Regexp(t, "PostgreSQL is not installed|needs root", err.Error())

	require.NoError(t, os.WriteFile(filepath.Join(dir, "standalone.ron"), []byte("()"), 0o600))
	_, err = a.writeStandalone(t.Context(), dir, local)
	require.NoError(t, err)
}
