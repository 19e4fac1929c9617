// This file tests that the README and the installation guide name the same operating systems.

package manual

import (
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReadmeAndInstallGuideListTheSameOperatingSystems(t *testing.T) {
	table := regexp.MustCompile(`(?m)^\| system \| processor \|.*\n(\|.*\n)+`)
	inReadme := table.FindString(prose(t, filepath.Join(root, "README.md")))
	require.NotEmpty(t, inReadme)
	require.Equal(t, inReadme, table.FindString(prose(t, filepath.Join(root, "docs/install.md"))))
}
