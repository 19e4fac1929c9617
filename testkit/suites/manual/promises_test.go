// contributing.md names tests for the README's promises. This file checks that `make test` runs all of them.

package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestDefaultTestSuiteCoversEveryReadmeGuarantee(t *testing.T) {
	page := prose(t, filepath.Join(root, "docs/contributing.md"))
	rows := regexp.MustCompile("(?m)^\\| .+ \\| `(Test\\w+)` \\| `(\\S+)` \\|$").FindAllStringSubmatch(page, -1)
	require.NotEmpty(t, rows)
	listed, err := exec.Command(filepath.Join(root, ".ci/packages"), "test").Output()
	require.NoError(t, err)
	for _, row := range rows {
		name, folder := row[1], row[2]
		assert.Contains(t, string(listed), "/forgeyard/"+folder+"\n", "make test leaves out the package of %s", name)
		assert.NotRegexp(t, `\b`+name+`\b`, string(listed), "make test skips %s", name)
		files, err := filepath.Glob(filepath.Join(root, folder, "*_test.go"))
		require.NoError(t, err)
		found := false
		for _, file := range files {
			source, err := os.ReadFile(file)
			require.NoError(t, err)
			if before, after, ok := strings.Cut(string(source), "\nfunc "+name+"("); ok {
				found = true
				body, _, _ := strings.Cut(after, "\n}\n")
				assert.False(t, strings.HasPrefix(before, "//go:build"), "%s needs a build tag", name)
				assert.NotRegexp(t, `sample\.(Long|Costly)\(`, body, "%s is marked as long", name)
			}
		}
		assert.True(t, found, "%s has no %s", folder, name)
	}
}
