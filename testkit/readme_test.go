// This file checks that the example in README.md matches a test that is compiled and run.

package testkit

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReadmeExampleMatchesACompiledTest(t *testing.T) {
	page, err := os.ReadFile("README.md")
	require.NoError(t, err)
	file, err := os.ReadFile(filepath.Join("bubble", "forgets_test.go"))
	require.NoError(t, err)
	require.Contains(t, string(page), "```go\n"+string(file)+"```\n")
}
