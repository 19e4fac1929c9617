// This file tests that the manual refers to Forgeyard versions by number. Their commit hashes may appear in only one table.

package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestManualNamesEachForgeyardVersionsCommitOnlyInTheUpgradeTable(t *testing.T) {
	upgrades, err := os.ReadFile(filepath.Join(root, "docs/upgrades.md"))
	require.NoError(t, err)
	rows := regexp.MustCompile("(?m)^\\| 0\\.\\d+\\.0 \\| `([0-9a-f]+)` \\| \\d+ \\|").FindAllStringSubmatch(string(upgrades), -1)
	require.GreaterOrEqual(t, len(rows), 5)
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/*/*.md"} {
		pages, err := filepath.Glob(filepath.Join(root, pattern))
		require.NoError(t, err)
		for _, page := range pages {
			text := explicitID.ReplaceAllString(prose(t, page), "")
			for _, row := range rows {
				assert.False(t, strings.Contains(strings.Replace(text, row[0], "", 1), row[1]), "%s names the commit %s", page, row[1])
			}
		}
	}
}
