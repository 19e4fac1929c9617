// This file tests that the host's code and the daemon's code, which run on different machines, share only the protocol and model packages.

package service

import (
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheHostAndTheDaemonShareOnlyTheProtocol(t *testing.T) {
	const root = "github.com/forgeyard/forgeyard/roles/"
	daemon := []string{"service/internal/daemon/", "store"}
	for dir, forbidden := range map[string][]string{
		"internal/host":   daemon,
		"internal/daemon": {"service/internal/host/", "service/host"},
		"internal/wire":   append([]string{"service/internal/host/"}, daemon...),
		"model":           {"service/internal/"},
	} {
		files := 0
		require.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			files++
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
			require.NoError(t, err)
			for _, spec := range file.Imports {
				to, _ := strconv.Unquote(spec.Path.Value)
				for _, prefix := range forbidden {
					require.False(t, strings.HasPrefix(to, root+prefix), "%s must not import %s", path, to)
				}
			}
			return nil
		}))
		require.NotZero(t, files, dir)
	}
}
