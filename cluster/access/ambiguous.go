// This file rejects two ambiguous inputs that encoding/json accepts. That package merges the values of a repeated key, and decodes
// null in a list or a map as a zero value. Either could run a different command than the user wrote.

package access

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
)

// structFields caches the fields of each struct type in a document, because listing them costs more than decoding a
// value.
type structFields map[reflect.Type][]reflect.StructField

// check reads the next JSON value from d, and returns an error if it contains a duplicate key or a null
// list element. The JSON must be well-formed. `under` is the key that holds the value, and `into` is the
// Go type that the value will be decoded into. The result `null` is true if the whole value is null.
func (s structFields) check(d *json.Decoder, under string, into reflect.Type) (null bool, err error) {
	t, err := d.Token()
	open, nested := t.(json.Delim)
	if err != nil || !nested {
		return t == nil, err
	}
	for into.Kind() == reflect.Pointer {
		into = into.Elem()
	}
	for seen := map[string]bool{}; d.More(); {
		key := under
		if open == '{' {
			if t, err = d.Token(); err != nil {
				return false, err
			}
			key, _ = t.(string)
		}
		name, value := s.member(into, key)
		if open == '{' && seen[name] {
			return false, fmt.Errorf("the key %.100q appears twice in one object", name)
		}
		seen[name] = true
		if null, err = s.check(d, name, value); err != nil {
			return false, err
		}
		if null && into.Kind() != reflect.Struct && value.Kind() != reflect.Interface {
			return false, fmt.Errorf("%.100q contains null where a value is required", under)
		}
	}
	_, err = d.Token() // Consume the closing delimiter.
	return false, err
}

// member finds where encoding/json would store the given key when decoding into the type "of". It returns the name and type of
// that field or element. Struct fields match case-insensitively, but map keys do not, so "PATH" and "path" are different keys.
func (s structFields) member(of reflect.Type, key string) (name string, value reflect.Type) {
	switch of.Kind() {
	case reflect.Map, reflect.Slice, reflect.Array:
		return key, of.Elem()
	case reflect.Struct:
		if s[of] == nil {
			s[of] = reflect.VisibleFields(of)
		}
		for _, f := range s[of] {
			tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if name := cmp.Or(tag, f.Name); f.IsExported() && strings.EqualFold(name, key) {
				return name, f.Type
			}
		}
	}
	return key, reflect.TypeFor[any]()
}
