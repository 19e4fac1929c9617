// This file writes JSON and YAML output.

package render

import (
	"encoding/json"
	"fmt"
	"io"
	"regexp"

	"go.yaml.in/yaml/v3"
)

// JSON writes doc without HTML escaping; an empty indent gives one line.
func JSON(w io.Writer, doc any, indent string) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", indent)
	return enc.Encode(doc)
}

// YAML converts the value to JSON first, so that both formats have the same field names and order.
func YAML(w io.Writer, doc any) error {
	b, err := json.Marshal(doc)
	if err != nil {
		return err
	}
	// JSON may hold characters that YAML allows only as escapes, or reads as line ends.
	b = notInYAML.ReplaceAllFunc(b, func(c []byte) []byte { return fmt.Appendf(nil, `\u%04x`, []rune(string(c))[0]) })
	var n yaml.Node
	if err := yaml.Unmarshal(b, &n); err != nil {
		return err
	}
	block(&n)
	enc := yaml.NewEncoder(w)
	enc.SetIndent(2)
	if err := enc.Encode(&n); err != nil {
		return err
	}
	return enc.Close()
}

var notInYAML = regexp.MustCompile(`[\x{7f}-\x{9f}\x{feff}\x{fffe}\x{ffff}]`)

// leadingSpace matches strings that begin with white space. They must stay quoted, because the YAML encoder loses that space in a block scalar.
var leadingSpace = regexp.MustCompile(`^[\s\x{2028}\x{2029}]`)

// block turns JSON's flow style into the usual YAML; empty lists and maps stay [] and {}.
func block(n *yaml.Node) {
	if len(n.Content) > 0 {
		n.Style = 0
	}
	if n.Kind == yaml.ScalarNode && !leadingSpace.MatchString(n.Value) {
		n.Style = 0 // quoted only where YAML needs it
	}
	for _, c := range n.Content {
		block(c)
	}
}
