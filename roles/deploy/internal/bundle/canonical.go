// This file encodes a manifest as canonical JSON (RFC 8785). It supports only the types that a manifest uses.

package bundle

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// Canonical encodes the manifest with sorted keys, no white space and minimal escapes.
func (m Manifest) Canonical() []byte {
	// Neither the encoding nor the decoding can fail, because a Manifest holds only strings, integers and lists.
	text, _ := json.Marshal(m)
	var tree any
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	_ = dec.Decode(&tree)
	return appendCanonical(nil, tree)
}

func appendCanonical(out []byte, value any) []byte {
	switch v := value.(type) {
	case map[string]any:
		out = append(out, '{')
		// The keys are ASCII, so sorting by bytes gives the UTF-16 order that canonical JSON requires.
		for i, key := range slices.Sorted(maps.Keys(v)) {
			if i > 0 {
				out = append(out, ',')
			}
			out = appendCanonical(append(appendString(out, key), ':'), v[key])
		}
		return append(out, '}')
	case []any:
		out = append(out, '[')
		for i, item := range v {
			if i > 0 {
				out = append(out, ',')
			}
			out = appendCanonical(out, item)
		}
		return append(out, ']')
	case string:
		return appendString(out, v)
	}
	return fmt.Append(out, value)
}

// appendString appends s with only the escapes that canonical JSON allows. encoding/json cannot be used, because it also escapes U+2028 and U+2029.
func appendString(out []byte, s string) []byte {
	const special, letters = "\"\\\b\f\n\r\t", `"\bfnrt`
	out = append(out, '"')
	for _, c := range []byte(s) {
		switch i := bytes.IndexByte([]byte(special), c); {
		case i >= 0:
			out = append(out, '\\', letters[i])
		case c < 0x20:
			out = fmt.Appendf(out, `\u%04x`, c)
		default:
			out = append(out, c)
		}
	}
	return append(out, '"')
}

// ParseManifest reads a manifest. It accepts only the canonical form of a valid one.
func ParseManifest(text []byte) (Manifest, error) {
	var m Manifest
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&m); err != nil {
		return m, err
	}
	if err := m.check(); err != nil {
		return m, err
	}
	if !bytes.Equal(m.Canonical(), text) {
		return m, errors.New("the manifest is not in canonical form (RFC 8785)")
	}
	return m, nil
}
