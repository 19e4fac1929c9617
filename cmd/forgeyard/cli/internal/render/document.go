// JSON and YAML output.

package render

import (
	"encoding/json"
	"io"

	"gopkg.in/yaml.v3"
)

// JSON writes doc without HTML escaping; an empty indent gives one line.
func JSON(w io.Writer, doc any, indent string) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", indent)
	return enc.Encode(doc)
}

// YAML goes through JSON, so that both formats have the same names and order.
func YAML(w io.Writer, doc any) error {
	b, err := json.Marshal(doc)
	if err != nil {
		return err
	}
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

// block turns JSON's flow style into the usual YAML; empty lists and maps stay [] and {}.
func block(n *yaml.Node) {
	if len(n.Content) > 0 {
		n.Style = 0
	}
	if n.Kind == yaml.ScalarNode {
		n.Style = 0 // quoted only where YAML needs it
	}
	for _, c := range n.Content {
		block(c)
	}
}
