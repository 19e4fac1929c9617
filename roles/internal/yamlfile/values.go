// This file has helpers that inspect and rewrite parsed values.

package yamlfile

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
)

// BareNumber matches a number without a unit, and WholeNumber one without a fraction.
var (
	BareNumber  = regexp.MustCompile(`^[0-9][0-9_.]*$`)
	WholeNumber = regexp.MustCompile(`^[-+]?[0-9]+(\.0)?$`)
)

// AsText turns a number or a boolean into text with its original spelling, so 1.10 stays 1.10.
func AsText(v *ron.Value) {
	if v.Kind == ron.Number || v.Kind == ron.Bool {
		v.Kind = ron.String
	}
}

// Key returns the name of a field.
func Key(f ron.Field) string {
	if f.Key.Kind == ron.Variant {
		return f.Key.Name
	}
	return f.Key.Text
}

// Field makes an entry whose key has the source position of its value.
func Field(name string, v ron.Value) ron.Field {
	k := v
	k.Kind, k.Text = ron.String, name
	return ron.Field{Key: k, Value: v}
}

// AsBool turns the common spellings of true and false into a boolean.
func AsBool(v *ron.Value) {
	if value, known := map[string]string{
		"true": "true", "yes": "true", "false": "false", "no": "false",
	}[strings.ToLower(v.Text)]; known && v.Kind == ron.String {
		v.Kind, v.Text = ron.Bool, value
	}
}

// IsNull reports whether the value was left empty.
func IsNull(v ron.Value) bool { return v.Kind == ron.Variant && v.Name == "null" }

// Like makes a value without children that has the source position of v.
func Like(v ron.Value, kind ron.Kind, text string) ron.Value {
	v.Kind, v.Name, v.Text, v.Items, v.Fields = kind, "", text, nil, nil
	return v
}

// FieldOf returns the value of a mapping's field.
func FieldOf(v ron.Value, name string) (value ron.Value, found bool) {
	for _, f := range v.Fields {
		if Key(f) == name {
			return f.Value, true
		}
	}
	return value, false
}

// Locate adds a source position to a validation error that begins with a field's path. If the field is missing, it uses the position of the enclosing value.
func Locate(err error, path string, places ron.Places) error {
	field, _, _ := strings.Cut(err.Error(), ":")
	for field != "" {
		if v, ok := places[field]; ok {
			var located *ron.Error
			if errors.As(v.Errorf("%v", err), &located) {
				return errors.New(located.Summary()) // Omit the source line from the error, because it may hold a pasted secret.
			}
		}
		field = field[:max(0, strings.LastIndexAny(field, ".["))]
	}
	return fmt.Errorf("%s: %w", path, err)
}
