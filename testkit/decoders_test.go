// This file checks that every decoder of external input has a fuzz target or a documented exemption.

package testkit

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// readDecoders returns, for each function in testdata/decoders.txt, the fuzz target that covers it.
func readDecoders(t *testing.T) map[string]string {
	text, err := os.ReadFile("testdata/decoders.txt")
	require.NoError(t, err)
	decoders := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, "#") {
			function, target, ok := strings.Cut(strings.TrimSpace(line), " = ")
			require.True(t, ok, "%q is not FOLDER FUNCTION = FOLDER TARGET", line)
			decoders[function] = target
		}
	}
	return decoders
}

// generalDecoders names the functions that decode into any type.
var generalDecoders = []string{"Unmarshal", "Decode", "ReadJSON", "optionalJSON", "DecodeRequest"}

func TestEveryDecoderHasAFuzzTarget(t *testing.T) {
	functions, targets := map[string]bool{}, map[string]bool{}
	root, decoders := moduleRoot(t), readDecoders(t)
	walkModule(t, root, func(path string) {
		if !strings.HasSuffix(path, ".go") || within(path, "testkit") && !within(path, "testkit/suites/parsers") {
			return
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, path), nil, 0)
		require.NoError(t, err)
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			name := filepath.Dir(path) + " " + f.Name.Name
			switch test := strings.HasSuffix(path, "_test.go"); {
			case test && strings.HasPrefix(f.Name.Name, "Fuzz"):
				targets[name] = false
			case !test:
				functions[name] = true
				assert.True(t, decoders[name] != "" || !callsGeneralDecoder(f), "%s decodes something: give it a fuzz target, or say in testdata/decoders.txt why not", name)
			}
		}
	})
	for name, target := range decoders {
		require.True(t, functions[name], "%s is not there", name)
		if strings.HasPrefix(target, "none: ") {
			continue
		}
		require.Contains(t, targets, target, "the target of %s is not there", name)
		targets[target] = true
	}
	for _, target := range slices.Sorted(maps.Keys(targets)) {
		require.True(t, targets[target], "%s: what does it reach?", target)
	}
}

func callsGeneralDecoder(f *ast.FuncDecl) (calls bool) {
	ast.Inspect(f, func(n ast.Node) bool {
		if call, ok := n.(*ast.CallExpr); ok {
			switch callee := call.Fun.(type) {
			case *ast.SelectorExpr:
				calls = calls || slices.Contains(generalDecoders, callee.Sel.Name)
			case *ast.Ident:
				calls = calls || slices.Contains(generalDecoders, callee.Name)
			}
		}
		return true
	})
	return calls
}
