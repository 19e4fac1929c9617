// This file checks the import directions inside roles/runner.

package testkit

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The agent and the gateway run in different processes and share only the protocol.
func TestRunnerPackagesImportOnlyInTheAllowedDirections(t *testing.T) {
	const runner = module + "/roles/runner/"
	allowed := map[string][]string{
		"model":     {},
		"wire":      {"model"},
		"wiretest":  {"wire"},
		"gateway":   {"model", "wire"},
		"runapi":    {"model", "wire", "gateway"},
		"agent":     {"model", "wire", "attempt", "cache", "executor", "images", "inputs", "jobcache", "journal", "layers", "link", "shipping", "spool", "transfer", "workspace"},
		"attempt":   {"model", "wire", "executor", "gitindex", "images", "inputs", "jobcache", "layers", "outputs", "spool", "transfer", "workspace"},
		"link":      {"wire"},
		"transfer":  {"model", "wire"},
		"shipping":  {"wire", "spool", "transfer"},
		"workspace": {"executor", "layers"},
		"inputs":    {"wire", "cache", "prepared", "transfer", "workspace"},
		"outputs":   {"model", "wire"},
		"jobcache":  {"model", "cache", "layers", "workspace"},
		"images":    {"model", "wire", "layers", "outputs", "registry", "workspace"},
		"executor":  {"model", "wire"},
		"registry":  {"model"},
		"layers":    {},
		"journal":   {"model", "spool"},
		"spool":     {"wire"},
		"cache":     {"prepared"},
		"prepared":  {},
		"gitindex":  {},
	}
	checked := 0
	for _, p := range productPackages(t) {
		name, inside := strings.CutPrefix(p.ImportPath, runner)
		if !inside || name == "runnertest" {
			continue
		}
		name = filepath.Base(name)
		require.Contains(t, allowed, name, "list what the new package may import")
		checked++
		for _, imp := range p.Imports {
			if to, ok := strings.CutPrefix(imp, runner); ok {
				require.Contains(t, allowed[name], filepath.Base(to), "%s must not import %s", name, to)
			}
		}
	}
	require.Len(t, allowed, checked)
}

// fileReferences maps each file of a package to the other files that declare identifiers which it uses. Test files are ignored.
func fileReferences(t *testing.T, dir string) map[string]map[string]bool {
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	positions, uses := token.NewFileSet(), map[string]map[string]bool{}
	var files []*ast.File
	for _, path := range paths {
		if !strings.HasSuffix(path, "_test.go") {
			file, err := parser.ParseFile(positions, path, nil, 0)
			require.NoError(t, err)
			files, uses[path] = append(files, file), map[string]bool{}
		}
	}
	// Type-check without an importer, and ignore the resulting errors. Only the package's own names need to be resolved.
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
	checked, _ := (&types.Config{Error: func(error) {}}).Check(dir, positions, files, info)
	for name, object := range info.Uses {
		from, to := positions.Position(name.Pos()).Filename, positions.Position(object.Pos()).Filename
		if object.Pkg() == checked && from != to {
			uses[from][to] = true
		}
	}
	return uses
}

func reaches(uses map[string]map[string]bool, from, to string, seen map[string]bool) bool {
	seen[from] = true
	for next := range uses[from] {
		if next == to || !seen[next] && reaches(uses, next, to, seen) {
			return true
		}
	}
	return false
}

// In each of the agent's packages, at most a tenth of the dependencies between files may be part of a
// cycle. That keeps a package readable one file at a time.
func TestAgentSourceFilesHaveFewCyclicReferences(t *testing.T) {
	root, total := moduleRoot(t), 0
	for part := range strings.FieldsSeq("agent attempt images inputs jobcache link outputs registry shipping transfer workspace") {
		uses, all := fileReferences(t, filepath.Join(root, "roles/runner/internal", part)), 0
		var circular []string
		for from := range uses {
			all += len(uses[from])
			for to := range uses[from] {
				if reaches(uses, to, from, map[string]bool{}) {
					circular = append(circular, filepath.Base(from)+" uses "+filepath.Base(to))
				}
			}
		}
		t.Logf("%s: %d of %d", part, len(circular), all)
		require.LessOrEqual(t, 10*len(circular), all, "%s: %q", part, circular)
		total += all
	}
	require.Greater(t, total, 30, "too few references were found to prove anything")
}
