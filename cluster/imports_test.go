// This file tests the import rules. They limit what this package may import, and which packages may
// depend directly on the Raft or the standalone backend.

package cluster_test

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPackageImportsNoRaftNetworkOrActors(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", ".").Output()
	require.NoError(t, err)
	deps := strings.Fields(string(out))
	require.Contains(t, deps, "github.com/forgeyard/forgeyard/fsm")
	for _, dep := range deps {
		// The package backoff is allowed, because it imports only the standard package time.
		if dep == "github.com/forgeyard/forgeyard/transport/backoff" {
			continue
		}
		for _, never := range []string{
			"github.com/hashicorp/raft", "net/http", "database/sql", "github.com/jackc/pgx", "github.com/asynkron/protoactor-go",
			"github.com/forgeyard/forgeyard/transport", "github.com/forgeyard/forgeyard/actors", "github.com/forgeyard/forgeyard/roles",
		} {
			within := strings.Contains(never, ".") && strings.HasPrefix(dep, never+"/")
			require.False(t, dep == never || within, "cluster depends on %s", dep)
		}
	}
}

// Actors and roles must not be able to tell a standalone node from a fleet.
func TestActorsAndRolesImportNoSpecificBackend(t *testing.T) {
	files := 0
	for _, root := range []string{"../actors", "../roles"} {
		err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			files++
			f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
			if err != nil {
				return err
			}
			for _, imp := range f.Imports {
				name, err := strconv.Unquote(imp.Path.Value)
				require.NoError(t, err)
				require.NotRegexp(t, "/cluster/(local|raftnode|membership|recovery)$", name, path)
			}
			return nil
		})
		require.NoError(t, err)
	}
	require.NotZero(t, files)
}
