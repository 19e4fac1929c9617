// This file lists the facts of a Go API in a form that does not depend on the package that declares a type.

package main

import (
	"fmt"
	"go/types"
	"maps"
	"slices"
	"strings"
)

type listing struct {
	module string
	names  map[*types.TypeName]string // what each declared type is called in the facts
	facts  map[string]bool
}

// list returns the facts about the exported names that are wanted.
func list(module string, public []*types.Package, wanted func(name string) bool) map[string]bool {
	l := listing{module, map[*types.TypeName]string{}, map[string]bool{}}
	objects := map[string]types.Object{}
	for _, p := range public {
		for _, name := range p.Scope().Names() {
			full := strings.TrimPrefix(p.Path(), module+"/") + "." + name
			if o := p.Scope().Lookup(name); o.Exported() && wanted(full) {
				objects[full] = o
			}
		}
	}
	sorted := slices.Sorted(maps.Keys(objects))
	for _, name := range sorted {
		if t := l.denoted(objects[name]); t != nil && l.names[t.Obj()] == "" {
			l.names[t.Obj()] = name
		}
	}
	for _, name := range sorted {
		switch o := objects[name].(type) {
		case *types.TypeName:
			switch t := l.denoted(o); {
			case t == nil:
				l.add(name, "is", l.text(o.Type()))
			case l.names[t.Obj()] != name:
				l.add(name, "is", l.names[t.Obj()])
			default:
				l.members(name, t)
			}
		case *types.Const:
			l.add(name, "constant", l.text(o.Type()))
			l.add(name, "value", o.Val().ExactString())
		case *types.Var:
			l.add(name, "variable")
			l.add(name, l.text(o.Type()))
		default:
			l.add(name, l.text(o.Type()))
		}
	}
	return l.facts
}

func (l listing) add(words ...string) { l.facts[strings.Join(words, " ")] = true }

func (l listing) inModule(o types.Object) bool {
	return o.Pkg() != nil && strings.HasPrefix(o.Pkg().Path()+"/", l.module+"/")
}

// denoted returns the module's declared type for which o is a name, or nil.
func (l listing) denoted(o types.Object) *types.Named {
	t, named := types.Unalias(o.Type()).(*types.Named)
	if _, isType := o.(*types.TypeName); !isType || !named || !l.inModule(t.Obj()) {
		return nil
	}
	if alias, ok := o.Type().(*types.Alias); ok && alias.TypeParams().Len() != t.TypeArgs().Len() {
		return nil // a name for one instance of a generic type
	}
	return t.Origin()
}

func (l listing) members(name string, t *types.Named) {
	l.add(name, "type"+l.parameters(t.TypeParams()))
	if types.Comparable(t) {
		l.add(name, "comparable")
	}
	switch u := t.Underlying().(type) {
	case *types.Struct:
		l.add(name, "struct")
		l.fields(name, "field", u)
	case *types.Interface:
		// An interface is one fact, so a new method breaks it, unless nobody outside can implement it.
		if !slices.ContainsFunc(slices.Collect(u.Methods()), func(m *types.Func) bool { return !m.Exported() }) {
			l.add(name, l.text(u))
		}
	default:
		l.add(name, l.text(u))
	}
	for kind, receiver := range map[string]types.Type{"method": t, "pointer method": types.NewPointer(t)} {
		for m := range types.NewMethodSet(receiver).Methods() {
			if m.Obj().Exported() {
				l.add(name, kind, m.Obj().Name(), l.text(m.Type()))
			}
		}
	}
}

func (l listing) fields(name, kind string, s *types.Struct) {
	for f := range s.Fields() {
		if f.Exported() {
			l.add(name, kind, f.Name(), l.text(f.Type()))
		} else if inner, ok := f.Type().Underlying().(*types.Struct); ok && f.Embedded() {
			l.fields(name, "promoted field", inner)
		}
	}
}

// name returns what a declared type is called. A type without an exported name can still reach
// callers as a result or a field, so its members are listed when it is first met.
func (l listing) name(t *types.Named) string {
	o := t.Obj()
	if !l.inModule(o) {
		return types.TypeString(t.Origin(), nil)
	}
	if l.names[o] == "" {
		l.names[o] = "(unnamed)." + o.Name()
		l.members(l.names[o], t.Origin())
	}
	return l.names[o]
}

func (l listing) text(t types.Type) string {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		if t.TypeArgs().Len() == 0 {
			return l.name(t)
		}
		return l.name(t) + "[" + each(t.TypeArgs().Len(), func(i int) string { return l.text(t.TypeArgs().At(i)) }) + "]"
	case *types.TypeParam:
		return fmt.Sprint("T", t.Index())
	case *types.Pointer:
		return "*" + l.text(t.Elem())
	case *types.Slice:
		return "[]" + l.text(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), l.text(t.Elem()))
	case *types.Map:
		return "map[" + l.text(t.Key()) + "]" + l.text(t.Elem())
	case *types.Chan:
		return map[types.ChanDir]string{types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan "}[t.Dir()] + l.text(t.Elem())
	case *types.Tuple:
		return each(t.Len(), func(i int) string { return l.text(t.At(i).Type()) })
	case *types.Signature:
		variadic := ""
		if t.Variadic() {
			variadic = "..."
		}
		return fmt.Sprintf("func%s(%s%s) (%s)", l.parameters(t.TypeParams()), l.text(t.Params()), variadic, l.text(t.Results()))
	case *types.Struct:
		return "struct{" + each(t.NumFields(), func(i int) string { return t.Field(i).Name() + " " + l.text(t.Field(i).Type()) }) + "}"
	case *types.Interface:
		text := each(t.NumMethods(), func(i int) string { return t.Method(i).Name() + " " + l.text(t.Method(i).Type()) })
		if !t.IsMethodSet() {
			text += "; " + each(t.NumEmbeddeds(), func(i int) string { return l.text(t.EmbeddedType(i)) })
		}
		return "interface{" + text + "}"
	case *types.Union:
		return each(t.Len(), func(i int) string { return map[bool]string{true: "~"}[t.Term(i).Tilde()] + l.text(t.Term(i).Type()) })
	case *types.Basic:
		return types.Typ[t.Kind()].Name() // byte is uint8
	default:
		return t.String()
	}
}

func (l listing) parameters(p *types.TypeParamList) string {
	if p.Len() == 0 {
		return ""
	}
	return "[" + each(p.Len(), func(i int) string { return l.text(p.At(i).Constraint()) }) + "]"
}

func each(n int, text func(int) string) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = text(i)
	}
	return strings.Join(parts, ", ")
}
