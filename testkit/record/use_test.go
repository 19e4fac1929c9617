// This file checks that suites record only results that they have verified.

package record

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// testFunctions returns the functions of all test files, by folder and name. With build tags, a name may have several
// declarations.
func testFunctions(t *testing.T) map[string]map[string][]*ast.FuncDecl {
	t.Helper()
	folders := map[string]map[string][]*ast.FuncDecl{}
	require.NoError(t, filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			return err
		}
		dir := filepath.Dir(path)
		if folders[dir] == nil {
			folders[dir] = map[string][]*ast.FuncDecl{}
		}
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Body != nil {
				folders[dir][f.Name.Name] = append(folders[dir][f.Name.Name], f)
			}
		}
		return nil
	}))
	return folders
}

// calls reports whether a function refers to one of the given names, directly or through other functions in its folder.
func calls(folder map[string][]*ast.FuncDecl, from string, what ...string) bool {
	seen := map[string]bool{}
	for open := []string{from}; len(open) > 0; open = open[1:] {
		if seen[open[0]] {
			continue
		}
		seen[open[0]] = true
		found := false
		for _, f := range folder[open[0]] {
			ast.Inspect(f.Body, func(n ast.Node) bool {
				if id, ok := n.(*ast.Ident); ok {
					found = found || slices.Contains(what, id.Name)
					open = append(open, id.Name)
				}
				return true
			})
		}
		if found {
			return true
		}
	}
	return false
}

// begins reports whether a statement calls one of the given functions, compared by unqualified name.
func begins(s ast.Stmt, what map[string]bool) (found bool) {
	ast.Inspect(s, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			return true
		}
		switch f := call.Fun.(type) {
		case *ast.Ident:
			found = found || what[f.Name]
		case *ast.SelectorExpr:
			x, ok := f.X.(*ast.Ident)
			found = found || ok && what[x.Name+"."+f.Sel.Name]
		}
		return true
	})
	return found
}

// A suite's test must call Begin first, directly or through a helper, so that all other cleanups run before the counts
// are saved.
func TestChaosTestsCallRecordBeginBeforeAnythingElse(t *testing.T) {
	suites := 0
	for dir, folder := range testFunctions(t) {
		if dir == filepath.Join("..", "..", "testkit", "record") {
			continue // Skip the tests of package record itself.
		}
		what := map[string]bool{"record.Begin": true}
		for name, builds := range folder {
			for _, f := range builds {
				if !strings.HasPrefix(name, "Test") && begins(f.Body, map[string]bool{"record.Begin": true}) {
					what[name] = true
				}
			}
		}
		for name, builds := range folder {
			for _, f := range builds {
				if !strings.HasPrefix(name, "Test") || !begins(f.Body, what) {
					continue
				}
				suites++
				first := slices.IndexFunc(f.Body.List, func(s ast.Stmt) bool {
					d, ok := s.(*ast.DeclStmt)
					return !ok || d.Decl.(*ast.GenDecl).Tok != token.CONST
				})
				require.True(t, begins(f.Body.List[first], what), "%s of %s does something before its record begins", name, dir)
			}
		}
	}
	require.GreaterOrEqual(t, suites, 12, "suites were not found")
}

// Time counts towards the one-hour target only if the fleet's rows, journals and traces are checked against all
// invariants.
func TestOnlyChaosTestsThatCheckAllInvariantsRecordTheirDuration(t *testing.T) {
	suites := 0
	for dir, folder := range testFunctions(t) {
		if dir == filepath.Join("..", "..", "testkit", "record") {
			continue // Skip the tests of package record itself.
		}
		if filepath.Base(dir) == "sqlite" {
			continue // Its Broken is a list of files.
		}
		for name := range folder {
			if strings.HasPrefix(name, "Test") && calls(folder, name, "Broken") {
				suites++
				require.True(t, calls(folder, name, "Settle", "Judge"), "%s of %s counts the time of fleets that nobody judges", name, dir)
			}
		}
	}
	require.GreaterOrEqual(t, suites, 4, "suites were not found")
}
