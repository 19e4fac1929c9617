// This file is the only place that hands text to the YAML library. It enforces the limits on a file's size,
// on what its aliases expand to, and on its depth.

package yamlsyntax

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

const (
	// maxKeys limits each mapping that the library decodes, because it compares every key with every other.
	maxKeys = 1000
	// maxTagDirectives limits the bytes of all %TAG lines, because the library copies them into every tagged node.
	maxTagDirectives = 256
	codeExpanded     = "FY-INPUT-002"
)

var tagDirective = regexp.MustCompile(`(?:\A|[\n\r\x{85}\x{2028}\x{2029}\x{feff}])(%TAG[ \t][^\n\r]*)`)

// Parse returns the documents of a file as people save it. Following their aliases is safe, because together
// they expand to at most ron.MaxExpanded bytes and ron.MaxDepth levels. Errors name the line and the likely cause.
func Parse(path string, file []byte) ([]*yaml.Node, error) {
	if len(file) > textfile.MaxSize {
		return nil, fmt.Errorf("%s: %w", path, textfile.ErrTooLarge)
	}
	text := Text(file)
	if err := checkBeforeParsing(text); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var documents []*yaml.Node
	size := meter{path: path}
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		document := new(yaml.Node)
		if err := decoder.Decode(document); errors.Is(err, io.EOF) {
			return documents, nil
		} else if err != nil {
			return nil, Explain(path, text, err)
		}
		if err := size.add(document, -1); err != nil { // The document's own node is not a level.
			return nil, err
		}
		documents = append(documents, document)
	}
}

// Text returns the text of a file to which the positions in its nodes refer.
func Text(file []byte) []byte { return Readable(textfile.Normalize(file)) }

func checkBeforeParsing(text []byte) error {
	// The library would decode what remains of UTF-16 by itself, and so hide the directives from the check below.
	if bytes.HasPrefix(text, []byte("\xff\xfe")) || bytes.HasPrefix(text, []byte("\xfe\xff")) {
		return errors.New("the file is damaged UTF-16; save it as UTF-8")
	}
	if !bytes.Contains(text, []byte("%TAG")) {
		return nil
	}
	size := 0
	for _, match := range tagDirective.FindAllSubmatch(text, maxTagDirectives) {
		size += len(match[1])
	}
	if size > maxTagDirectives {
		return fmt.Errorf("the %%TAG lines may have at most %d bytes (%s)", maxTagDirectives, codeExpanded)
	}
	return nil
}

// meter measures the expanded size of a file without expanding it. It stops at the limit, which bounds its own work.
type meter struct {
	path string
	size int
}

func (m *meter) add(n *yaml.Node, depth int) error {
	if depth > ron.MaxDepth { // This also ends an alias that contains itself.
		return m.errorAt(n, ron.ErrDepth)
	}
	if n.Alias != nil {
		err := m.add(n.Alias, depth+1)
		if errors.Is(err, ron.ErrExpanded) {
			return m.errorAt(n, ron.ErrExpanded) // The alias that exceeds the limit tells more than its anchor.
		}
		return err
	}
	m.size += ron.ValueCost + len(n.Value) + len(n.HeadComment) + len(n.LineComment) + len(n.FootComment)
	if n.Style&yaml.TaggedStyle != 0 {
		m.size += len(n.Tag)
	}
	if m.size > ron.MaxExpanded {
		return m.errorAt(n, ron.ErrExpanded)
	}
	for _, child := range n.Content {
		if err := m.add(child, depth+1); err != nil {
			return err
		}
	}
	return nil
}

func (m *meter) errorAt(n *yaml.Node, err error) error {
	return fmt.Errorf("%s:%d:%d: %w", m.path, n.Line, n.Column, err)
}

// First returns the first document of a file, or a zero node if the file has none.
func First(path string, file []byte) (*yaml.Node, error) {
	documents, err := Parse(path, file)
	if len(documents) == 0 {
		return new(yaml.Node), err
	}
	return documents[0], nil
}

// Unmarshal decodes the first document of a file into out, and ignores unknown fields. An empty file changes nothing.
// The error is a *yaml.TypeError if the file is YAML that does not fit out.
func Unmarshal(path string, file []byte, out any) error { return unmarshal(path, file, out, false) }

// UnmarshalStrict is like Unmarshal, but refuses unknown fields.
func UnmarshalStrict(path string, file []byte, out any) error {
	return unmarshal(path, file, out, true)
}

func unmarshal(path string, file []byte, out any, strict bool) error {
	document, err := First(path, file)
	if err != nil || document.IsZero() {
		return err
	}
	if err := checkKeys(document); err != nil {
		return err
	}
	// The text is parsed again, because the library can refuse unknown fields only in a Decoder.
	text := Text(file)
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(strict)
	err = decoder.Decode(out)
	if _, mismatch := errors.AsType[*yaml.TypeError](err); err == nil || mismatch {
		return err
	}
	return Explain(path, text, err)
}

// checkKeys refuses the mappings that would cost the library's decoder quadratic time or memory.
func checkKeys(n *yaml.Node) error {
	refuse := func(at *yaml.Node, format string, args ...any) error {
		return &yaml.TypeError{Errors: []string{fmt.Sprintf("line %d: ", at.Line) + fmt.Sprintf(format, args...)}}
	}
	if n.Kind == yaml.MappingNode {
		if len(n.Content) > 2*maxKeys {
			return refuse(n, "a mapping may have at most %d keys (%s)", maxKeys, codeExpanded)
		}
		lines := map[string]int{}
		for pair := range slices.Chunk(n.Content, 2) {
			if first, twice := lines[pair[0].Value]; twice {
				return refuse(pair[0], "mapping key %.40q already defined at line %d", pair[0].Value, first)
			}
			lines[pair[0].Value] = pair[0].Line
		}
	}
	for _, child := range n.Content {
		if err := checkKeys(child); err != nil {
			return err
		}
	}
	return nil
}

// Lookup returns the value of a key in a mapping that Parse has returned, or nil. It follows aliases and merge keys.
func Lookup(mapping *yaml.Node, key string) *yaml.Node {
	if mapping = Resolve(mapping); mapping.Kind != yaml.MappingNode {
		return nil
	}
	var merged []*yaml.Node
	for pair := range slices.Chunk(mapping.Content, 2) {
		switch value := Resolve(pair[1]); {
		case pair[0].Tag == "!!merge" && value.Kind == yaml.SequenceNode:
			merged = append(merged, value.Content...)
		case pair[0].Tag == "!!merge":
			merged = append(merged, value)
		case Resolve(pair[0]).Value == key:
			return value
		}
	}
	for _, from := range merged {
		if value := Lookup(from, key); value != nil {
			return value
		}
	}
	return nil
}

// Resolve returns the node that an alias stands for, the content of a document, or else n.
func Resolve(n *yaml.Node) *yaml.Node {
	switch {
	case n.Alias != nil:
		return n.Alias
	case n.Kind == yaml.DocumentNode && len(n.Content) > 0:
		return n.Content[0]
	}
	return n
}
