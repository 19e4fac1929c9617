// YAML as the value tree of package ron, so that all formats share one decoder and its messages.

package runfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
)

// maxValues bounds a document with its aliases expanded.
const maxValues = 250_000

// document says, for messages, what a file holds and what it cannot do without.
type document struct{ noun, needs string }

func parseYAML(path string, text []byte, kind document) (ron.Value, error) {
	var root *yaml.Node
	for documents := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		err := documents.Decode(&doc)
		if errors.Is(err, io.EOF) {
			break
		}
		switch {
		case err != nil:
			return ron.Value{}, syntaxError(path, text, err)
		case len(doc.Content) == 0 || doc.Content[0].Tag == "!!null":
		case root != nil:
			return ron.Value{}, fmt.Errorf("%s:%d: a second document begins; a file holds one %s", path, doc.Line, kind.noun)
		default:
			root = doc.Content[0]
		}
	}
	if root == nil {
		return ron.Value{}, fmt.Errorf("%s: it is empty; %s", path, kind.needs)
	}
	// Only a parsed value knows its file, so every value starts as a copy of this one.
	blank, err := ron.Parse(path, []byte("0"))
	if err != nil {
		return ron.Value{}, err
	}
	blank.Text = ""
	c := converter{path: path, blank: blank}
	return c.value(root, "", 0)
}

var errorLine = regexp.MustCompile(`^yaml: line (\d+): `)

// syntaxError adds the likely cause to the library's message, which rarely names it.
func syntaxError(path string, text []byte, err error) error {
	message := err.Error()
	if m := errorLine.FindStringSubmatch(message); m != nil {
		line := m[1]
		if message = message[len(m[0]):]; message == "did not find expected key" || message == "did not find expected '-' indicator" {
			line, message = strconv.Itoa(firstBadLine(text, message)), message+"; check the indentation"
		}
		path += ":" + line
	}
	switch {
	case bytes.Contains(text, []byte("\n\t")):
		message += "; indent with spaces, not tabs"
	case bytes.ContainsRune(text, '\u00a0'):
		message += "; the file has a no-break space (U+00A0), which YAML does not take for a space"
	case bytes.HasPrefix(text, []byte("```")):
		message += "; remove the ``` lines"
	case strings.Contains(message, "mapping values"):
		message += `; check the indentation, and quote a value that contains ": "`
	case strings.Contains(message, "alphabetic or numeric"):
		message += "; quote a value that starts with * or &"
	}
	return fmt.Errorf("%s: %s", path, message)
}

// firstBadLine finds the line that causes a message. For a bad indentation the library names the start of the block.
func firstBadLine(text []byte, message string) int {
	lines := bytes.SplitAfter(text, []byte("\n"))
	return 1 + sort.Search(len(lines)-1, func(i int) bool {
		err := yaml.NewDecoder(bytes.NewReader(bytes.Join(lines[:i+1], nil))).Decode(&yaml.Node{})
		return err != nil && strings.HasSuffix(err.Error(), message)
	})
}

type converter struct {
	path   string
	blank  ron.Value
	values int
}

func (c *converter) errorf(n *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("%s:%d:%d: %s", c.path, n.Line, n.Column, fmt.Sprintf(format, args...))
}

// value converts a node that is the value of the field name.
func (c *converter) value(n *yaml.Node, name string, depth int) (ron.Value, error) {
	v := c.blank
	v.Span = ron.Span{Line: n.Line, Col: n.Column, Len: 1}
	if c.values++; c.values > maxValues || depth > ron.MaxDepth {
		return v, c.errorf(n, "with its aliases expanded, the file has more than %d values or %d levels", maxValues, ron.MaxDepth)
	}
	if strings.HasPrefix(n.Tag, "!") && !strings.HasPrefix(n.Tag, "!!") {
		return v, c.errorf(n, "YAML reads %.40q as a tag; put the value in quotes", n.Tag)
	}
	switch {
	case n.Kind == yaml.AliasNode:
		return c.value(n.Alias, name, depth+1)
	case n.Kind == yaml.MappingNode:
		v.Kind = ron.Map
		return v, c.fields(&v, n, depth)
	case n.Kind == yaml.SequenceNode:
		v.Kind = ron.List
		for _, child := range n.Content {
			item, err := c.value(child, "", depth+1)
			if err != nil {
				return v, err
			}
			v.Items = append(v.Items, item)
		}
	case n.Tag == "!!null" && name != "":
		v.Kind, v.Name = ron.Variant, "null"
	default: // text, so that `no`, `1.10` and `007` stay as they are spelt; loosen knows which fields are numbers
		v.Kind, v.Text = ron.String, n.Value
	}
	return v, nil
}

// fields fills v from a mapping. Its own keys win over those that << merges in.
func (c *converter) fields(v *ron.Value, n *yaml.Node, depth int) error {
	var merged []ron.Field
	seen := map[string]bool{}
	for pair := range slices.Chunk(n.Content, 2) {
		k, err := c.value(pair[0], "", depth+1)
		if err != nil {
			return err
		}
		value, err := c.value(pair[1], k.Text, depth+1)
		switch {
		case err != nil:
			return err
		case pair[0].Tag == "!!merge":
			if value.Kind != ron.Map && value.Kind != ron.List {
				return c.errorf(pair[0], "<< takes an alias of a mapping, such as *defaults")
			}
			for _, from := range append(value.Items, value) {
				merged = append(merged, from.Fields...)
			}
		case seen[k.Text]:
			return c.errorf(pair[0], "%.40q is given twice", k.Text)
		default:
			seen[k.Text] = true
			v.Fields = append(v.Fields, ron.Field{Key: k, Value: value})
		}
	}
	for _, f := range merged {
		if !seen[f.Key.Text] {
			seen[f.Key.Text] = true
			v.Fields = append(v.Fields, f)
		}
	}
	return nil
}
