// JSON schemas of Go types, as encoding/json writes them.

package openapi

import (
	"cmp"
	"encoding"
	"encoding/json"
	"path"
	"reflect"
	"strings"
	"time"
)

type schema struct {
	Ref        string             `json:"$ref,omitempty"`
	Type       string             `json:"type,omitempty"`
	Format     string             `json:"format,omitempty"`
	Items      *schema            `json:"items,omitempty"`
	Properties map[string]*schema `json:"properties,omitempty"`
	Additional *schema            `json:"additionalProperties,omitempty"`
}

// schemas are the named structs that a document refers to.
type schemas map[string]*schema

func (all schemas) of(t reflect.Type) *schema {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case t == reflect.TypeFor[time.Time]():
		return &schema{Type: "string", Format: "date-time"}
	case t == reflect.TypeFor[json.RawMessage]():
		return &schema{}
	case t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return &schema{Type: "string"}
	case t.Implements(reflect.TypeFor[json.Marshaler]()):
		return &schema{} // it writes what it likes
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8 && t.Elem().PkgPath() == "":
		return &schema{Type: "string", Format: "byte"}
	}
	switch t.Kind() {
	case reflect.Bool:
		return &schema{Type: "boolean"}
	case reflect.String:
		return &schema{Type: "string"}
	case reflect.Float32, reflect.Float64:
		return &schema{Type: "number"}
	case reflect.Slice, reflect.Array:
		return &schema{Type: "array", Items: all.of(t.Elem())}
	case reflect.Map:
		return &schema{Type: "object", Additional: all.of(t.Elem())}
	case reflect.Struct:
		return all.object(t)
	case reflect.Interface:
		return &schema{}
	}
	return &schema{Type: "integer"}
}

func (all schemas) object(t reflect.Type) *schema {
	s := &schema{Type: "object", Properties: map[string]*schema{}}
	if t.Name() == "" {
		all.addFields(s, t)
		return s
	}
	name := qualified(t)
	if all[name] == nil {
		all[name] = s // first, for a type that contains itself
		all.addFields(s, t)
	}
	return &schema{Ref: "#/components/schemas/" + name}
}

// qualified names a type by its subsystem, such as release.History: inner packages have names that several share.
func qualified(t reflect.Type) string {
	owner := path.Base(t.PkgPath())
	if _, rest, ok := strings.Cut(t.PkgPath(), "/roles/"); ok {
		owner, _, _ = strings.Cut(rest, "/")
	}
	return owner + "." + t.Name()
}

func (all schemas) addFields(s *schema, t reflect.Type) {
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case f.Anonymous && name == "" && f.Type.Kind() == reflect.Struct:
			all.addFields(s, f.Type)
		case name == "-" || !f.IsExported():
		case strings.Contains(options, "string"):
			s.Properties[cmp.Or(name, f.Name)] = &schema{Type: "string"}
		default:
			s.Properties[cmp.Or(name, f.Name)] = all.of(f.Type)
		}
	}
}
