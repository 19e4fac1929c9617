// Command cmperrors fails if the given packages or their tests combine errors with cmp.Or.
// Such a call reads as "stop at the first error", but it runs every argument.
package main

import (
	"flag"
	"fmt"
	"go/types"
	"log"
	"os"
	"slices"

	"golang.org/x/tools/go/packages"
)

func main() {
	log.SetFlags(0)
	tags := flag.String("tags", "", "build tags, separated by commas")
	flag.Parse()
	loaded, err := packages.Load(&packages.Config{
		Mode:       packages.NeedTypes | packages.NeedSyntax | packages.NeedTypesInfo,
		BuildFlags: []string{"-tags=" + *tags},
		Tests:      true,
	}, flag.Args()...)
	if err != nil {
		log.Fatal(err)
	}
	if packages.PrintErrors(loaded) > 0 {
		os.Exit(1)
	}
	var found []string
	for _, p := range loaded {
		found = append(found, combinations(p)...)
	}
	// A package is loaded with and without its tests, so a position can occur twice.
	slices.Sort(found)
	for _, position := range slices.Compact(found) {
		fmt.Printf("%s: errors are combined with cmp.Or; write if err != nil, or errors.Join if every step must run\n", position)
	}
	if len(found) > 0 {
		os.Exit(1)
	}
}

// combinations returns the positions at which p instantiates cmp.Or with an error type.
func combinations(p *packages.Package) []string {
	errorType := types.Universe.Lookup("error").Type()
	var found []string
	for name, instance := range p.TypesInfo.Instances {
		function, ok := p.TypesInfo.Uses[name].(*types.Func)
		if ok && function.FullName() == "cmp.Or" && types.AssignableTo(instance.TypeArgs.At(0), errorType) {
			found = append(found, p.Fset.Position(name.Pos()).String())
		}
	}
	return found
}
