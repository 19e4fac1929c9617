// This file generates source.json from the packages that declare the API's documents, and checks that it is current.

package openapi

import (
	"encoding/json"
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "write source.json")

// documentPackages lists the packages that declare the API's documents, as path patterns relative to the module's root.
var documentPackages = []string{
	"roles/*/model", "roles/deploy/internal/bundle", "roles/client", "cluster/model", "cluster/diagnosis", "cluster/health", "cluster/access",
}

// openSets lists the string types that can have other values than their declared constants.
var openSets = []string{"cluster/access.Permission", "roles/source/model.RefPattern"}

func TestGeneratedTypeDescriptionsMatchTheGoTypes(t *testing.T) {
	const root = "../../../../"
	all := map[string]source{}
	for _, pattern := range documentPackages {
		files, err := filepath.Glob(root + pattern + "/*.go")
		require.NoError(t, err)
		require.NotEmpty(t, files, pattern)
		for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
			require.NoError(t, err)
			for _, d := range f.Decls {
				if d, ok := d.(*ast.GenDecl); ok {
					addDeclaration(all, filepath.Dir(strings.TrimPrefix(name, root))+".", d)
				}
			}
		}
	}
	want, err := json.MarshalIndent(all, "", " ")
	require.NoError(t, err)
	if want = append(want, '\n'); *update {
		require.NoError(t, os.WriteFile("source.json", want, 0o644))
		return
	}
	require.Equal(t, string(want), string(sourceFile), "run: go generate ./cmd/forgeyard/internal/openapi")
}

func addDeclaration(all map[string]source, prefix string, d *ast.GenDecl) {
	for _, spec := range d.Specs {
		switch spec := spec.(type) {
		case *ast.TypeSpec:
			if s, ok := spec.Type.(*ast.StructType); ok && slices.ContainsFunc(s.Fields.List, isJSON) {
				all[prefix+spec.Name.Name] = source{Comment: textOf(spec.Doc, d.Doc), Fields: fieldComments(s)}
			}
		case *ast.ValueSpec:
			of, typed := spec.Type.(*ast.Ident)
			if d.Tok != token.CONST || !typed || !of.IsExported() || len(spec.Values) != 1 || slices.Contains(openSets, prefix+of.Name) {
				continue
			}
			if literal, ok := spec.Values[0].(*ast.BasicLit); ok && literal.Kind == token.STRING {
				value, _ := strconv.Unquote(literal.Value) // The error is ignored, because the parser has validated the literal.
				all[prefix+of.Name] = source{Values: append(all[prefix+of.Name].Values, value)}
			}
		}
	}
}

// isJSON reports whether a struct field has a json tag or is embedded.
func isJSON(f *ast.Field) bool {
	return f.Names == nil || f.Tag != nil && strings.Contains(f.Tag.Value, "json:")
}

func fieldComments(s *ast.StructType) map[string]string {
	comments := map[string]string{}
	for _, f := range s.Fields.List {
		if text := textOf(f.Doc, f.Comment); text != "" && len(f.Names) == 1 {
			comments[f.Names[0].Name] = text
		}
	}
	return comments
}

// textOf returns the text of the first non-nil comment, joined into one line.
func textOf(comments ...*ast.CommentGroup) string {
	for _, c := range comments {
		if c != nil {
			return strings.Join(strings.Fields(c.Text()), " ")
		}
	}
	return ""
}
