// Package yamlfile reads YAML into the value tree of package ron, so that all formats share one decoder and its messages.
package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
)

// maxValues is the maximum number of values in a document, after its aliases have been expanded.
const maxValues = 250_000

// QuoteAdvice says how to keep YAML from reading a command as syntax.
const QuoteAdvice = yamlsyntax.QuoteAdvice

// Document describes a kind of file for error messages: what it holds, and what it must contain.
type Document struct{ Noun, Needs string }

// Parse reads the one document of a file. Its errors name the line and the likely cause.
func Parse(path string, text []byte, kind Document) (ron.Value, error) {
	var root *yaml.Node
	text = yamlsyntax.Readable(text)
	for documents := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		err := documents.Decode(&doc)
		if errors.Is(err, io.EOF) {
			break
		}
		switch {
		case err != nil:
			return ron.Value{}, yamlsyntax.Explain(path, text, err)
		case len(doc.Content) == 0 || doc.Content[0].Tag == "!!null":
		case root != nil:
			return ron.Value{}, fmt.Errorf("%s:%d: a second document begins; a file must hold only one %s", path, doc.Line, kind.Noun)
		default:
			root = doc.Content[0]
		}
	}
	if root == nil {
		return ron.Value{}, fmt.Errorf("%s: the file is empty; %s", path, kind.Needs)
	}
	// Only ron.Parse can set the file path in a ron.Value. Parse a dummy document to get a Value with this
	// path, and use it as the template for every converted value.
	blank, err := ron.Parse(path, []byte("0"))
	if err != nil {
		return ron.Value{}, err
	}
	blank.Text = ""
	c := converter{path: path, blank: blank, lines: lineBreak.Split(string(text), -1)}
	return c.value(root, "", 0)
}

var (
	lineBreak = regexp.MustCompile("\r\n|[\n\r\u0085\u2028\u2029]") // matches a line break as the YAML library counts them
	bareTag   = regexp.MustCompile(`^(&\S+\s+)?!(\s|$)`)
)

// splicing names the list fields in which a YAML alias to another list is expanded in place. That is
// unambiguous, because none of these fields allows nested lists.
var splicing = []string{"steps", "needs", "after", "labels", "secrets", "cache", "outputs", "paths", "branches", "tags", "files"}

type converter struct {
	lines  []string
	bangs  map[int][]rune // caches the characters of each inspected line; nil for a line without "!"
	path   string
	blank  ron.Value
	values int
}

func (c *converter) errorf(n *yaml.Node, format string, args ...any) error {
	return fmt.Errorf("%s:%d:%d: %s", c.path, n.Line, n.Column, fmt.Sprintf(format, args...))
}

// negated reports whether the node begins with "! ". YAML takes that for an empty tag and drops it without a trace.
func (c *converter) negated(n *yaml.Node) bool {
	if n.Line < 1 || n.Line > len(c.lines) {
		return false
	}
	line := c.lines[n.Line-1]
	if c.bangs == nil {
		c.bangs = map[int][]rune{}
	}
	chars, seen := c.bangs[n.Line]
	if !seen && strings.Contains(line, "!") {
		chars = []rune(line)
	}
	c.bangs[n.Line] = chars
	at := min(n.Column-1, len(chars))
	return bareTag.MatchString(string(chars[at:min(at+256, len(chars))]))
}

// value converts a YAML node that is the value of the field with the given name.
func (c *converter) value(n *yaml.Node, name string, depth int) (ron.Value, error) {
	v := c.blank
	v.Span = ron.Span{Line: n.Line, Col: n.Column, Len: 1}
	if c.values++; c.values > maxValues || depth > ron.MaxDepth {
		return v, c.errorf(n, "with its aliases expanded, the file has more than %d values or %d levels", maxValues, ron.MaxDepth)
	}
	if strings.HasPrefix(n.Tag, "!") && !strings.HasPrefix(n.Tag, "!!") {
		return v, c.errorf(n, "YAML reads %.40q as a tag; put the value in quotes", n.Tag)
	}
	plain := n.Kind == yaml.ScalarNode && n.Style == 0
	if plain && n.LineComment != "" && strings.Count(n.Value, `"`)%2+strings.Count(n.Value, "'")%2 > 0 &&
		strings.ContainsAny(n.LineComment, `"'`) && (name == "run" || name == "steps") {
		return v, c.errorf(n, `YAML reads " #" as the start of a comment, also between quotes; %s`, QuoteAdvice)
	}
	if n.Kind != yaml.MappingNode && c.negated(n) {
		if !plain || n.Value == "" {
			return v, c.errorf(n, `YAML drops the "!" at the start of this value; %s`, QuoteAdvice)
		}
		v.Kind, v.Text = ron.String, "! "+n.Value
		return v, nil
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
			item, err := c.item(child, name, depth+1)
			if err != nil {
				return v, err
			}
			// Flatten an aliased list into this one, because YAML has no other way to share part of a list.
			if child.Kind == yaml.AliasNode && item.Kind == ron.List && slices.Contains(splicing, name) {
				v.Items = append(v.Items, item.Items...)
			} else {
				v.Items = append(v.Items, item)
			}
		}
	case n.Tag == "!!null" && name != "":
		v.Kind, v.Name = ron.Variant, "null"
	default: // keep scalars as text, so that `no`, `1.10` and `007` keep their spelling; the caller converts numeric fields
		v.Kind, v.Text = ron.String, n.Value
	}
	return v, nil
}

// item converts an element of the list with the given name. An empty element becomes an empty string.
func (c *converter) item(n *yaml.Node, name string, depth int) (ron.Value, error) {
	v, err := c.value(n, name, depth)
	if IsNull(v) {
		v.Kind, v.Name, v.Text = ron.String, "", n.Value
	}
	return v, err
}

// fields fills v from the YAML mapping n. The mapping's own keys override keys that come from a YAML merge (<<).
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

// InYAMLTerms rewrites the decoder's error messages, which use the terms of the RON format, in the terms of YAML.
var InYAMLTerms = strings.NewReplacer(
	"expected a struct (field: value)", "expected a mapping (lines of key: value)",
	"expected a map {…}", "expected a mapping (lines of key: value)",
	"expected a list […]", "expected a list (lines that begin with -, or [a, b])",
	"expected a string in double quotes, found a map", `expected text, found a mapping; quote a value that contains ": " or starts with {`,
	"expected a string in double quotes, found a list", "expected text, found a list; quote a value that starts with [",
	"expected a string in double quotes", "expected text",
	"expected a name or a string", "expected text",
	"found a map", "found a mapping",
	"found the name null", "found nothing",
	"found the string", "found the text",
)
