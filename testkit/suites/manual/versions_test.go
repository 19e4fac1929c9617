// This file tests that the manual describes today's product. Only the changelog names earlier releases.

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

func TestOnlyTheChangelogNamesEarlierReleases(t *testing.T) {
	changelog := filepath.Join(root, "docs/changelog.md")
	text, err := os.ReadFile(changelog)
	require.NoError(t, err)
	releases := regexp.MustCompile("(?m)^## (\\S+)\n\nCommit `([0-9a-f]+)`").FindAllStringSubmatch(string(text), -1)
	require.GreaterOrEqual(t, len(releases), 12)
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/*/*.md"} {
		pages, err := filepath.Glob(filepath.Join(root, pattern))
		require.NoError(t, err)
		for _, page := range pages {
			if page == changelog {
				continue
			}
			text := explicitID.ReplaceAllString(prose(t, page), "")
			for _, release := range releases {
				if !strings.Contains(text, release[1]) && !strings.Contains(text, release[2]) {
					continue // The expression is slow.
				}
				named := regexp.MustCompile(`.{0,40}[^.\d](` + regexp.QuoteMeta(release[1]) + `|` + release[2] + `)\b`)
				assert.Empty(t, named.FindString(text), "%s names the release %s", page, release[1])
			}
		}
	}
}
