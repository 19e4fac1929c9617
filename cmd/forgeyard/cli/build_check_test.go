// This file tests the warnings of `build check` about a build file that would release something unexpected.

package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBuildCheckReportsWhatWouldBeReleased(t *testing.T) {
	dir := t.TempDir()
	check := func(releases string) string {
		text := "on: {push: {}, schedule: {cron: '0 3 * * *'}}\njobs: {b: {run: make, outputs: [{name: x, path: x}, {name: y, path: y}]}}\nrelease: " + releases
		require.NoError(t, os.WriteFile(filepath.Join(dir, ".forgeyard.yaml"), []byte(text), 0o600))
		s := invoke(t, nil, nil, "build", "check", dir, "-o", "json")
		return s.out.String() + s.err.String()
	}
	require.Contains(t, check("{project: shop, files: b/x, promote: stable}"), "each schedule releases shop/stable")
	for _, only := range []string{"events: push", "events: schedule", "tags: 'v*'"} {
		require.NotContains(t, check("{project: shop, files: b/x, only: {"+only+"}}"), "warnings")
	}
	require.Contains(t, check("[{project: shop, files: b/x}, {project: shop, files: b/y}]"), "one release of a project")
}
