// Command apimembers lists the exported names, fields and methods of one package, one a line.
//
// apidiff reports a type that moved behind an alias as changed, and then does not look inside it.
// This listing follows aliases and prints types of subpackages as if they had not moved, so a
// released line that is missing from today's listing is a real incompatibility.
package main

import (
	"fmt"
	"go/types"
	"log"
	"os"
	"regexp"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	pkgs, err := packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedTypes}, os.Args[1])
	if err != nil || packages.PrintErrors(pkgs) > 0 {
		log.Fatalf("load %s: %v", os.Args[1], err)
	}
	pkg := pkgs[0].Types
	parameterName := regexp.MustCompile(`(\(|, )\w+ `)
	text := func(t types.Type) string {
		return parameterName.ReplaceAllString(types.TypeString(t, func(p *types.Package) string {
			if strings.HasPrefix(p.Path()+"/", pkg.Path()+"/") {
				return ""
			}
			return p.Path()
		}), "$1")
	}
	for _, name := range pkg.Scope().Names() {
		switch o := pkg.Scope().Lookup(name); {
		case !o.Exported():
		case is[*types.TypeName](o):
			members(name, o.Type(), text)
		case is[*types.Const](o):
			fmt.Println(name, text(o.Type()), "=", o.(*types.Const).Val().ExactString())
		default:
			fmt.Println(name, text(o.Type()))
		}
	}
}

func is[T types.Object](o types.Object) bool {
	_, ok := o.(T)
	return ok
}

func members(name string, t types.Type, text func(types.Type) string) {
	if types.Comparable(t) {
		fmt.Println(name, "comparable")
	}
	if s, ok := t.Underlying().(*types.Struct); ok {
		fmt.Println(name, "struct")
		for f := range s.Fields() {
			if f.Exported() {
				fmt.Println(name, "field", f.Name(), text(f.Type()))
			}
		}
	} else {
		fmt.Println(name, text(t.Underlying())) // an interface is one line, so a new method changes it
	}
	for receiver, of := range map[string]types.Type{name: t, "*" + name: types.NewPointer(t)} {
		for m := range types.NewMethodSet(of).Methods() {
			if m.Obj().Exported() {
				fmt.Println(receiver, "method", m.Obj().Name(), text(m.Type()))
			}
		}
	}
}
