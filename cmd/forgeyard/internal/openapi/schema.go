// This file derives JSON schemas from Go types, matching how encoding/json writes and reads them.

package openapi

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

type schema struct {
	Ref         string             `json:"$ref,omitempty"`
	Type        any                `json:"type,omitempty"` // a name, or a list of names
	Format      string             `json:"format,omitempty"`
	Pattern     string             `json:"pattern,omitempty"`
	Description string             `json:"description,omitempty"`
	Enum        []string           `json:"enum,omitempty"`
	AnyOf       []*schema          `json:"anyOf,omitempty"`
	Items       *schema            `json:"items,omitempty"`
	Required    []string           `json:"required,omitempty"`
	Properties  map[string]*schema `json:"properties,omitempty"`
	Additional  any                `json:"additionalProperties,omitempty"` // a schema, or false
}

// schemas are the named structs that a document refers to.
type schemas map[string]*schema

// builder generates JSON schemas, either for responses or for requests. A response schema requires every
// field that is always encoded, and allows unknown fields. A request schema forbids unknown fields.
type builder struct {
	all     schemas
	answers schemas // answers holds the schemas that responses use. It is set only while the schemas of requests are built.
}

func (b builder) forRequests() bool { return b.answers != nil }

// optionalInRequests lists the fields that API requests may omit, even though the Go types always encode them.
var optionalInRequests = []string{
	"admin.Request.node", "artifact.CollectRequest.dry_run", "release.File.mode", "release.File.size",
	"runner.RunSpec.name", "runner.Step.argv",
}

func (b builder) of(t reflect.Type) *schema {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch {
	case t == reflect.TypeFor[time.Time]():
		return &schema{Type: "string", Format: "date-time"}
	case t == reflect.TypeFor[time.Duration]():
		return &schema{Type: "integer", Format: "int64", Description: "Nanoseconds."}
	case t.Implements(reflect.TypeFor[json.Marshaler]()):
		return &schema{} // The type has its own encoding, so any value is allowed.
	case t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return &schema{Type: "string", Enum: namesOf(t)}
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8 && t.Elem().PkgPath() == "":
		return &schema{Type: "string", Format: "byte"}
	}
	switch t.Kind() {
	case reflect.Bool:
		return &schema{Type: "boolean"}
	case reflect.String:
		return &schema{Type: "string", Enum: sourceOf(t).Values}
	case reflect.Float32, reflect.Float64:
		return &schema{Type: "number"}
	case reflect.Slice, reflect.Array:
		return &schema{Type: "array", Items: b.orNull(t.Elem())}
	case reflect.Map:
		return &schema{Type: "object", Additional: b.orNull(t.Elem())}
	case reflect.Struct:
		return b.object(t)
	case reflect.Interface:
		return &schema{}
	}
	return &schema{Type: "integer", Format: "int64"}
}

// orNull returns the schema of a type whose nil value is encoded as null.
func (b builder) orNull(t reflect.Type) *schema {
	s := b.of(t)
	if !slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, t.Kind()) {
		return s
	}
	if s.Ref != "" || s.Enum != nil {
		return &schema{AnyOf: []*schema{s, {Type: "null"}}}
	}
	if name, typed := s.Type.(string); typed {
		s.Type = []string{name, "null"}
	}
	return s
}

// namesOf returns the value names of an integer enumeration that is encoded as text, or nil for any other
// type. It tries each small integer, and skips results like "Type(7)", which mark undefined values.
func namesOf(t reflect.Type) (names []string) {
	// Roles are not listed as an enumeration, because embedders add their own.
	if t.Kind() != reflect.Uint8 && t.Kind() != reflect.Int32 || t == reflect.TypeFor[fsm.Role]() {
		return nil
	}
	for n := range 32 {
		text, err := reflect.ValueOf(n).Convert(t).Interface().(encoding.TextMarshaler).MarshalText()
		if name := string(text); err == nil && !strings.Contains(name, "(") && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func (b builder) object(t reflect.Type) *schema {
	s := &schema{Type: "object", Description: sourceOf(t).Comment, Properties: map[string]*schema{}}
	if b.forRequests() {
		s.Additional = false
	}
	if t.Name() == "" {
		b.addFields(s, t)
		return s
	}
	name := qualified(t)
	if b.answers[name] != nil {
		name += "Input"
	}
	if b.all[name] == nil {
		b.all[name] = s // Register the schema first, because the type may be recursive.
		b.addFields(s, t)
	}
	return &schema{Ref: "#/components/schemas/" + name}
}

func (b builder) addFields(s *schema, t reflect.Type) {
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" && f.Type.Kind() == reflect.Struct {
			b.addFields(s, f.Type)
			continue
		}
		if name == "-" || !f.IsExported() {
			continue
		}
		name = cmp.Or(name, f.Name)
		omitted := strings.Contains(options, "omit")
		var field *schema
		switch {
		case strings.Contains(options, "string"):
			field = &schema{Type: "string", Pattern: `^-?[0-9]+$`}
		case omitted:
			field = b.of(f.Type)
		default:
			field = b.orNull(f.Type)
		}
		field.Description = cmp.Or(sourceOf(t).Fields[f.Name], field.Description)
		s.Properties[name] = field
		optional := omitted || b.forRequests() && slices.Contains(optionalInRequests, qualified(t)+"."+name)
		if optional && !omitted && field.Enum != nil {
			field.Enum = append(slices.Clone(field.Enum), "") // A Go client sends an unset value as "".
		}
		if !optional && !slices.Contains(s.Required, name) {
			s.Required = append(s.Required, name)
		}
	}
}
