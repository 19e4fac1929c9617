// This file checks that only roles/internal/childmode can switch a process into a helper mode before
// main runs. No other init function in the product may do so.

package testkit

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestInitFunctionsMayOnlyEnterAChildProcessMode(t *testing.T) {
	root, entered := moduleRoot(t), 0
	walkModule(t, root, func(path string) {
		product := !within(path, "testkit") && !within(path, "cmd/forgeyard/examples") && !strings.Contains(path, "/testdata/")
		if !product || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, path), nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for _, declaration := range file.Decls {
			f, ok := declaration.(*ast.FuncDecl)
			if !ok || f.Name.Name != "init" || f.Recv != nil {
				continue
			}
			for _, statement := range f.Body.List {
				var text string
				if call, ok := statement.(*ast.ExprStmt); ok {
					text = types.ExprString(call.X)
				}
				assert.Regexp(t, `^childmode\.\w+\.Enter\(\w+\)$`, text, "%s: every embedder inherits an init function", path)
				entered++
			}
		}
	})
	require.NotZero(t, entered)
}
