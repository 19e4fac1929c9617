// This file reads the tests of one package, and finds those that make race does not run completely.

package main

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
)

var (
	testName = regexp.MustCompile(`^(Test|Fuzz|Example)`)
	// costlyMark matches the function that skips a test under make race.
	costlyMark = regexp.MustCompile(`^sample\.Costly$`)
	// anyMark matches the functions that skip a test under make race, or that reduce its cases under -short.
	anyMark = regexp.MustCompile(`^(sample\.(Costly|Of|Count|Reaching)|testing\.Short|rapid\.\w*Check)$`)
)

// suite describes the test files of one directory.
type suite struct {
	tagged, untagged []string // the tests in files with and without the tag e2e
	extended         bool     // a tagged file has an init function, which adds real servers to the untagged tests
	// mentions holds the names that each function, method or variable refers to. Types are not resolved, so declarations
	// with the same name share an entry. That can only select too many tests.
	mentions map[string][]string
}

func readSuite(dir string) (*suite, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return nil, err
	}
	withTag := build.Default
	withTag.BuildTags = []string{"e2e"}
	s := &suite{mentions: map[string][]string{}}
	for _, path := range paths {
		included, err := withTag.MatchFile(filepath.Split(path))
		if err != nil {
			return nil, err
		}
		if !included {
			continue
		}
		untagged, err := build.Default.MatchFile(filepath.Split(path))
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		s.add(file, !untagged)
	}
	return s, nil
}

func (s *suite) add(file *ast.File, tagged bool) {
	ast.Inspect(file, func(node ast.Node) bool {
		switch decl := node.(type) {
		case *ast.ValueSpec:
			for _, name := range decl.Names {
				s.record(name.Name, decl)
			}
		case *ast.FuncDecl:
			name := decl.Name.Name
			s.record(name, decl)
			switch {
			case name == "init":
				s.extended = s.extended || tagged
			case decl.Recv != nil, name == "TestMain", !testName.MatchString(name):
			case tagged:
				s.tagged = append(s.tagged, name)
			default:
				s.untagged = append(s.untagged, name)
			}
		default:
			return true
		}
		return false
	})
}

// record notes every name that a declaration mentions, and also the qualified form of names such as sample.Of.
func (s *suite) record(name string, decl ast.Node) {
	for node := range ast.Preorder(decl) {
		switch node := node.(type) {
		case *ast.Ident:
			s.mentions[name] = append(s.mentions[name], node.Name)
		case *ast.SelectorExpr:
			if qualifier, ok := node.X.(*ast.Ident); ok {
				s.mentions[name] = append(s.mentions[name], qualifier.Name+"."+node.Sel.Name)
			}
		}
	}
}

// marked returns the untagged tests that reach a mark, or all of them if whole is set.
func (s *suite) marked(mark *regexp.Regexp, whole bool) []string {
	if whole || s.reachesMark(mark, "TestMain", map[string]bool{}) {
		return s.untagged
	}
	return slices.DeleteFunc(slices.Clone(s.untagged), func(test string) bool { return !s.reachesMark(mark, test, map[string]bool{}) })
}

// reachesMark reports whether a declaration mentions a mark, directly or through other declarations of the test files.
func (s *suite) reachesMark(mark *regexp.Regexp, name string, seen map[string]bool) bool {
	if seen[name] {
		return false
	}
	seen[name] = true
	return mark.MatchString(name) || slices.ContainsFunc(s.mentions[name], func(other string) bool { return s.reachesMark(mark, other, seen) })
}
