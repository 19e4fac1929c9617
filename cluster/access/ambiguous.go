// Two things that the JSON decoder accepts and alters: it mixes the values of a repeated key, and takes null in a list
// or a map for an empty value. Either would run a command that nobody has written.

package access

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
)

// structFields remembers the fields of each struct that a document has: listing them costs more than decoding one.
type structFields map[reflect.Type][]reflect.StructField

// check refuses both in the next value of a well-formed document, which stands under the given key and is decoded into
// the given type. It tells whether that value itself is null.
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
			return false, fmt.Errorf("it has the key %.100q twice in one object", name)
		}
		seen[name] = true
		if null, err = s.check(d, name, value); err != nil {
			return false, err
		}
		if null && into.Kind() != reflect.Struct && value.Kind() != reflect.Interface {
			return false, fmt.Errorf("it has null in %.100q, where a value must stand", under)
		}
	}
	_, err = d.Token() // its end
	return false, err
}

// member tells where the decoder puts the value of a key, or an element of a list: it finds a struct's field whatever
// the case of the letters, while "PATH" and "path" are two keys of a map.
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
