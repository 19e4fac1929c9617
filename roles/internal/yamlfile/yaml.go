// Package yamlfile reads YAML into the value tree of package ron, so that all formats share one decoder and its messages.
package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
)

// QuoteAdvice says how to keep YAML from reading a command as syntax.
const QuoteAdvice = yamlsyntax.QuoteAdvice

// Document describes a kind of file for error messages: what it holds, and what it must contain.
type Document struct{ Noun, Needs string }

// Parse reads the one document of a file. Its errors name the line and the likely cause.
func Parse(path string, file []byte, kind Document) (ron.Value, error) {
	documents, err := yamlsyntax.Parse(path, file)
	if err != nil {
		return ron.Value{}, err
	}
	var root *yaml.Node
	for _, doc := range documents {
		switch {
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
	lines := strings.Split(lineBreaks.Replace(string(yamlsyntax.Text(file))), "\n")
	c := converter{path: path, blank: blank, lines: lines}
	return c.value(root, "")
}

var (
	// lineBreaks turns each line break, as the YAML library counts them, into a newline.
	lineBreaks = strings.NewReplacer("\r\n", "\n", "\r", "\n", "\u0085", "\n", "\u2028", "\n", "\u2029", "\n")
	bareTag    = regexp.MustCompile(`^(&\S+\s+)?!(\s|$)`)
)

// splicing names the list fields in which a YAML alias to another list is expanded in place. That is
// unambiguous, because none of these fields allows nested lists.
var splicing = []string{"steps", "needs", "after", "labels", "secrets", "cache", "outputs", "paths", "branches", "tags", "files"}

type converter struct {
	lines []string
	bangs map[int][]rune // caches the characters of each inspected line; nil for a line without "!"
	path  string
	blank ron.Value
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
	if at == len(chars) || chars[at] != '!' && chars[at] != '&' {
		return false
	}
	return bareTag.MatchString(string(chars[at:min(at+256, len(chars))]))
}

// value converts a YAML node that is the value of the field with the given name.
func (c *converter) value(n *yaml.Node, name string) (ron.Value, error) {
	v := c.blank
	v.Span = ron.Span{Line: n.Line, Col: n.Column, Len: 1}
	if n.Kind != yaml.AliasNode {
		if err := v.Spend(1, len(n.Value)); err != nil {
			return v, err
		}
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
		return c.value(n.Alias, name)
	case n.Kind == yaml.MappingNode:
		v.Kind = ron.Map
		return v, c.fields(&v, n, nil)
	case n.Kind == yaml.SequenceNode:
		v.Kind = ron.List
		v.Items = slices.Grow(v.Items, len(n.Content))
		return v, c.items(&v, n, name)
	case n.Tag == "!!null" && name != "":
		v.Kind, v.Name = ron.Variant, "null"
	default: // keep scalars as text, so that `no`, `1.10` and `007` keep their spelling; the caller converts numeric fields
		v.Kind, v.Text = ron.String, n.Value
	}
	return v, nil
}

// items appends the elements of the YAML sequence n to the list v. An empty element becomes an empty string.
func (c *converter) items(v *ron.Value, n *yaml.Node, name string) error {
	for _, child := range n.Content {
		// Flatten an aliased list into this one, because YAML has no other way to share part of a list.
		if child.Alias != nil && child.Alias.Kind == yaml.SequenceNode && slices.Contains(splicing, name) {
			if err := c.items(v, child.Alias, name); err != nil {
				return err
			}
			continue
		}
		item, err := c.value(child, name)
		if err != nil {
			return err
		}
		if IsNull(item) {
			item.Kind, item.Name, item.Text = ron.String, "", child.Value
		}
		v.Items = append(v.Items, item)
	}
	return nil
}

// fields appends the entries of the YAML mapping n to v. The mapping's own keys override keys that come from a YAML
// merge (<<). If n itself is being merged, taken holds the keys that v has already.
func (c *converter) fields(v *ron.Value, n *yaml.Node, taken map[string]bool) error {
	var merges [][]*yaml.Node
	seen := map[string]bool{}
	v.Fields = slices.Grow(v.Fields, len(n.Content)/2)
	for pair := range slices.Chunk(n.Content, 2) {
		if pair[0].Tag == "!!merge" {
			merges = append(merges, pair)
			continue
		}
		k, err := c.value(pair[0], "")
		if err != nil {
			return err
		}
		value, err := c.value(pair[1], k.Text)
		switch {
		case err != nil:
			return err
		case seen[k.Text]:
			return c.errorf(pair[0], "%.40q is given twice", k.Text)
		case !taken[k.Text]:
			v.Fields = append(v.Fields, ron.Field{Key: k, Value: value})
		}
		seen[k.Text] = true
	}
	if taken == nil {
		taken = seen
	} else {
		maps.Copy(taken, seen)
	}
	for _, pair := range merges {
		if err := c.merge(v, pair[0], yamlsyntax.Resolve(pair[1]), taken); err != nil {
			return err
		}
	}
	return nil
}

// merge appends the entries of a merge key's mapping, or list of mappings, to v.
func (c *converter) merge(v *ron.Value, key, from *yaml.Node, taken map[string]bool) error {
	if from.Kind == yaml.MappingNode {
		return c.fields(v, from, taken)
	} else if from.Kind != yaml.SequenceNode {
		return c.errorf(key, "<< takes an alias of a mapping, such as *defaults")
	}
	for _, item := range from.Content {
		if item = yamlsyntax.Resolve(item); item.Kind == yaml.MappingNode {
			if err := c.fields(v, item, taken); err != nil {
				return err
			}
		}
	}
	return nil
}

// inYAMLTerms rewrites the decoder's error messages, which use the terms of the RON format, in the terms of YAML.
var inYAMLTerms = strings.NewReplacer(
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

// Explain words a decoder's error for a YAML file. It omits the source line, which YAML's values do not carry.
func Explain(located *ron.Error, file []byte) error {
	message := inYAMLTerms.Replace(located.Summary())
	if bytes.Contains(yamlsyntax.Text(file), []byte(":\u00a0")) {
		message += "; the file has a no-break space (U+00A0) after a colon, which YAML does not take for a space"
	}
	return errors.New(message)
}
