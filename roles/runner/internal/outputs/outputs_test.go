// This test checks which files an output's path selects.

package outputs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestOutputPathMatchesAnExactNameOrAGlobPattern(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, fstest.MapFS{"a.xml": {}, "[a].xml": {}, "out/b.xml": {}, "out/deep/c.xml": {}}))
	require.NoError(t, os.Symlink("..", filepath.Join(dir, "up")))
	for path, want := range map[string][]string{
		"./out/":                   {"out"},
		"[a].xml":                  {"[a].xml"}, // An exact name takes precedence over a pattern.
		"out/*.xml":                {"out/b.xml"},
		"out/**/*.xml":             {"out/b.xml", "out/deep/c.xml"},
		"missing/*":                nil,
		"up/" + filepath.Base(dir): nil,
	} {
		got, err := locate(t.Context(), dir, model.Output{Name: "x", Path: path})
		require.Equal(t, want, got, path)
		_, blamesJob := errors.AsType[*JobError](err)
		require.Equal(t, want == nil, blamesJob, "%s: %v", path, err)
	}
}
