// This file tests what --source says about ignored files, and its size limit.

package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/runcmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/runner"
)

func TestSourceUploadLeavesOutFilesThatGitIgnores(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, name := range []string{".gitignore", ".env"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(".env\n"), 0o600))
	}
	said := func(flag string) string {
		return invoke(t, []string{fleet{}.serve(t)}, nil, "run", "submit", "--source", dir, flag, "--", "make").err.String()
	}
	require.Contains(t, said("--gitignore=false"), "warning: uploading what git ignores: .env")
	require.Contains(t, said("--name=plain"), "left out what git ignores: .env")
	for _, flag := range []string{"--name=plain", "--gitignore", "--exclude=.env"} {
		text := said(flag)
		require.Contains(t, text, ": 1 entry")
		require.NotContains(t, text, "warning")
	}
}

func TestPackingStopsWhenTheSourceExceedsTheSizeLimit(t *testing.T) {
	limit, chunk := &runcmd.SourceLimit{Left: runner.MaxSource}, make([]byte, 1<<20)
	for range runner.MaxSource >> 20 {
		_, err := limit.Write(chunk)
		require.NoError(t, err)
	}
	_, err := limit.Write([]byte{0})
	require.ErrorContains(t, err, "larger than "+shell.BytesText(runner.MaxSource))
}
