// This file checks that all YAML is read by package yamlsyntax, which enforces the limits on it.

package testkit

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// yamlDecoding returns the calls with which a source file has the YAML library parse a text or decode a node.
func yamlDecoding(t *testing.T, source []byte) (calls []string) {
	file, err := parser.ParseFile(token.NewFileSet(), "", source, 0)
	require.NoError(t, err)
	i := slices.IndexFunc(file.Imports, func(spec *ast.ImportSpec) bool {
		return strings.Contains(spec.Path.Value, "yaml") && !strings.Contains(spec.Path.Value, module)
	})
	if i < 0 {
		return nil
	}
	library := "yaml"
	if name := file.Imports[i].Name; name != nil {
		library = name.Name
	}
	ast.Inspect(file, func(n ast.Node) bool {
		if selector, ok := n.(*ast.SelectorExpr); ok {
			from, name := "", selector.Sel.Name
			if x, ok := selector.X.(*ast.Ident); ok {
				from = x.Name
			}
			isOther := slices.Contains([]string{"ron", "pem", "hex"}, from)
			if from == library && (name == "Unmarshal" || name == "NewDecoder") || name == "Decode" && !isOther {
				calls = append(calls, from+"."+name)
			}
		}
		return true
	})
	return calls
}

func TestOnlyOnePackageDecodesYAML(t *testing.T) {
	const source = `package p; import y "go.yaml.in/yaml/v3"; func f() { y.Unmarshal(); n.Decode(); y.Marshal() }`
	require.Equal(t, []string{"y.Unmarshal", "n.Decode"}, yamlDecoding(t, []byte(source)))

	root := moduleRoot(t)
	walkModule(t, root, func(path string) {
		// The CLI's package render converts JSON that it has just written, which may be larger than a user's file.
		exempt := within(path, "cluster/config/yamlsyntax") || path == "cmd/forgeyard/cli/internal/render/document.go"
		if exempt || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return
		}
		source, err := os.ReadFile(filepath.Join(root, path))
		require.NoError(t, err)
		assert.Empty(t, yamlDecoding(t, source), "%s must read YAML through package yamlsyntax", path)
	})
}
