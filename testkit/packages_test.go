// Rules for packages: their size, and the import directions inside roles/runner.

package testkit

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The agent and the gateway run in different processes and share only the protocol.
func TestRunnerImportDirections(t *testing.T) {
	const runner = module + "/roles/runner/"
	allowed := map[string][]string{
		"model":             {},
		"internal/wire":     {"model"},
		"internal/executor": {"model", "internal/wire"},
		"internal/agent": {
			"model", "internal/wire", "internal/executor", "internal/cache", "internal/gitindex", "internal/journal", "internal/prepared", "internal/spool",
			"internal/registry", "internal/layers",
		},
		"internal/registry": {"model"},
		"internal/layers":   {},
		"internal/journal":  {"model", "internal/spool"},
		"internal/spool":    {"internal/wire"},
		"internal/cache":    {"internal/prepared"},
		"internal/prepared": {},
		"internal/gitindex": {},
		"internal/gateway":  {"model", "internal/wire"},
		"internal/runapi":   {"model", "internal/wire", "internal/gateway"},
	}
	checked := 0
	for _, p := range productPackages(t) {
		name, inside := strings.CutPrefix(p.ImportPath, runner)
		if !inside || name == "runnertest" {
			continue
		}
		require.Contains(t, allowed, name, "list what the new package may import")
		checked++
		for _, imp := range p.Imports {
			if to, ok := strings.CutPrefix(imp, runner); ok {
				require.Contains(t, allowed[name], to, "%s must not import %s", name, to)
			}
		}
	}
	require.Len(t, allowed, checked)
}

// maxPackageLines limits the lines of a package without its tests. The aim is about 3,000.
const maxPackageLines = 3500

func TestPackagesStaySmall(t *testing.T) {
	root, lines := moduleRoot(t), map[string]int{}
	walkModule(t, root, func(path string) {
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasPrefix(path, "testkit/") {
			return
		}
		b, err := os.ReadFile(filepath.Join(root, path))
		require.NoError(t, err)
		lines[filepath.Dir(path)] += bytes.Count(b, []byte("\n"))
	})
	require.Greater(t, len(lines), 20, "too few packages were found to prove anything")
	for dir, n := range lines {
		if n > maxPackageLines {
			t.Errorf("%s has %d lines: split it", dir, n)
		}
	}
}
