// This file adds fields to a service's file, and keeps its comments and its other values.

package releasefiles

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// withDefaults fills in the unset fields of one process in a service file, and returns the new text.
// The "process" argument supplies the values, and "place" is the YAML key path of the process.
func withDefaults(text []byte, place []string, process service.Process) ([]byte, error) {
	encoded, err := json.Marshal(process)
	defaults, invalid := yamlsyntax.First("the defaults", encoded)
	doc, unread := yamlsyntax.First(service.DefaultServiceFile, text)
	if err := errors.Join(err, invalid, unread); err != nil {
		return nil, err
	}
	doc = copyNode(doc) // Otherwise a change of an anchored value would also reach its aliases.
	target := doc.Content[0]
	for _, key := range place {
		target = ownField(target, key)
	}
	if target.Kind != yaml.MappingNode && !isNull(target) { // The file gives the process as a plain command instead of a mapping.
		*target = yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{{Kind: yaml.ScalarNode, Value: "run"}, new(*target)}}
	}
	fill(target, defaults.Content[0])
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	err = errors.Join(encoder.Encode(doc), encoder.Close())
	return out.Bytes(), err
}

func isNull(n *yaml.Node) bool { return n.ShortTag() == "!!null" }

// fill recursively copies values from the YAML node `defaults` into `target`, wherever `target` has none.
func fill(target, defaults *yaml.Node) {
	if defaults.Kind != yaml.MappingNode {
		if isNull(target) {
			*target = *defaults
		}
		return
	}
	if target.Kind != yaml.MappingNode {
		*target = yaml.Node{Kind: yaml.MappingNode}
	}
	for pair := range slices.Chunk(defaults.Content, 2) {
		fill(ownField(target, pair[0].Value), pair[1])
	}
}

// ownField returns the value node of a key in a YAML mapping, adding the key if it is missing. A value inherited
// through a merge key (<<) is copied into the mapping, so that editing it leaves the original unchanged.
func ownField(mapping *yaml.Node, key string) *yaml.Node {
	for pair := range slices.Chunk(mapping.Content, 2) {
		if pair[0].Value == key {
			return pair[1]
		}
	}
	value := copyNode(cmp.Or(yamlsyntax.Lookup(mapping, key), new(yaml.Node)))
	mapping.Content = append(mapping.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: key}, value)
	return value
}

// copyNode returns a deep copy without anchors and aliases.
func copyNode(n *yaml.Node) *yaml.Node {
	if n.Alias != nil {
		n = n.Alias
	}
	copied := *n
	copied.Anchor, copied.Content = "", nil
	for _, child := range n.Content {
		copied.Content = append(copied.Content, copyNode(child))
	}
	return &copied
}
