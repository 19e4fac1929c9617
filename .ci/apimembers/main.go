// Command apimembers lists the exported API of the module in the current directory, one fact a line.
// Given listings of released commits, it prints their facts that no longer hold, and fails if there are any.
//
// golang.org/x/exp/cmd/apidiff cannot do this: it reports a type that moved behind an alias as changed,
// and then does not look inside it. Here a type is known by the name under which the release exported it.
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	log.SetFlags(0)
	module, public := load()
	if len(os.Args) == 1 {
		facts := list(module, public, func(string) bool { return true })
		fmt.Println(strings.Join(slices.Sorted(maps.Keys(facts)), "\n"))
		return
	}
	broken := false
	for _, file := range os.Args[1:] {
		text, err := os.ReadFile(file)
		if err != nil {
			log.Fatal(err)
		}
		released, names := strings.Split(strings.TrimSpace(string(text)), "\n"), map[string]bool{}
		for _, fact := range released {
			name, _, _ := strings.Cut(fact, " ")
			names[name] = true
		}
		facts := list(module, public, func(name string) bool { return names[name] })
		for _, fact := range released {
			if !facts[fact] {
				broken = true
				fmt.Printf("lost or changed since %s: %s\n", filepath.Base(file), fact)
			}
		}
	}
	if broken {
		os.Exit(1)
	}
}

// load returns the module's path and the packages that other modules can import. It checks only the declarations of the source
// files, which is several times faster than compiling each release.
func load() (module string, public []*types.Package) {
	const fromSource = packages.NeedImports | packages.NeedDeps | packages.NeedSyntax
	mode := packages.NeedName | packages.NeedTypes | packages.NeedModule | fromSource
	pkgs, err := packages.Load(&packages.Config{Mode: mode, ParseFile: parseDeclarations}, "./...")
	if err != nil || len(pkgs) == 0 {
		log.Fatalf("load the packages: %v", err)
	}
	for p := range packages.Postorder(pkgs) {
		// Without the functions' bodies some imports are unused, which is a soft error.
		hard := slices.ContainsFunc(p.TypeErrors, func(e types.Error) bool { return !e.Soft })
		if hard || len(p.Errors) > len(p.TypeErrors) {
			log.Fatalf("load %s: %v", p.PkgPath, p.Errors)
		}
	}
	for _, p := range pkgs {
		if p.Name != "main" && !strings.Contains(p.PkgPath+"/", "/internal/") {
			public = append(public, p.Types)
		}
	}
	return pkgs[0].Module.Path, public
}

// parseDeclarations parses a file, and replaces the body of each function with an endless loop, which suits any signature.
func parseDeclarations(positions *token.FileSet, name string, source []byte) (*ast.File, error) {
	file, err := parser.ParseFile(positions, name, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, declaration := range file.Decls {
		if f, ok := declaration.(*ast.FuncDecl); ok && f.Body != nil {
			f.Body.List = []ast.Stmt{&ast.ForStmt{Body: &ast.BlockStmt{}}}
		}
	}
	return file, nil
}
