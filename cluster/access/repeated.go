// Keys that a JSON object has twice: the decoder mixes both values, and would run a command that nobody has written.

package access

import (
	"cmp"
	"encoding/json"
	"reflect"
	"strings"
)

// structFields remembers the fields of each struct that a document has: listing them costs more than decoding one.
type structFields map[reflect.Type][]reflect.StructField

// repeatedKey finds such a key in the next value of a well-formed document, which is decoded into the given type.
func (s structFields) repeatedKey(d *json.Decoder, into reflect.Type) (string, error) {
	t, err := d.Token()
	open, nested := t.(json.Delim)
	if err != nil || !nested {
		return "", err
	}
	for seen := map[string]bool{}; d.More(); {
		var key string
		if open == '{' {
			if t, err = d.Token(); err != nil {
				return "", err
			}
			key, _ = t.(string)
		}
		name, value := s.member(into, key)
		if open == '{' && seen[name] {
			return name, nil
		}
		seen[name] = true
		if key, err := s.repeatedKey(d, value); err != nil || key != "" {
			return key, err
		}
	}
	_, err = d.Token() // its end
	return "", err
}

// member tells where the decoder puts the value of a key, or an element of a list: it finds a struct's field whatever
// the case of the letters, while "PATH" and "path" are two keys of a map.
func (s structFields) member(of reflect.Type, key string) (name string, value reflect.Type) {
	switch of.Kind() {
	case reflect.Pointer:
		return s.member(of.Elem(), key)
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
