// What is said about a YAML file that cannot be read: the line and the likely cause.

package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"sort"
	"strconv"
	"strings"

	"gopkg.in/yaml.v3"
)

// QuoteAdvice says how to keep YAML from reading a command as syntax.
const QuoteAdvice = "put the whole command in single quotes, or write it below run: |"

var (
	errorLine = regexp.MustCompile(`^yaml: (?:line (\d+): )?`)
	// A value that YAML takes for something other than text, and that goes on behind it.
	startsAsSyntax = regexp.MustCompile("^\\s*(- +)?([\\w-]+: +)?([@`%]|[>|] *[^\\s#+0-9-]|(\"[^\"]*\"|'[^']*'|\\[.*\\]|\\{.*\\}) *[^\\s#:,\\]}])")
)

// syntaxError adds the likely cause to the library's message, which rarely names it.
func syntaxError(path string, text []byte, err error) error {
	m := errorLine.FindStringSubmatch(err.Error())
	if m == nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	message, lines := err.Error()[len(m[0]):], bytes.SplitAfter(text, []byte("\n"))
	named, _ := strconv.Atoi(m[1]) // 0 without a line
	at := firstBadLine(lines, named, message)
	switch line := lines[at-1]; {
	case bytes.ContainsRune(line[:len(line)-len(bytes.TrimLeft(line, " \t"))], '\t'):
		message += "; indent with spaces, not tabs"
	case bytes.ContainsRune(text, '\u00a0'):
		message += "; the file has a no-break space (U+00A0), which YAML does not take for a space"
	case bytes.HasPrefix(text, []byte("```")):
		message += "; remove the ``` lines"
	case startsAsSyntax.Match(line):
		message += "; YAML reads the first character of the value as syntax, so " + QuoteAdvice
	case strings.Contains(message, "alphabetic or numeric"), strings.Contains(message, "unknown anchor"):
		message += "; quote a value that starts with * or &"
	case strings.Contains(message, "expected ',' or") && bytes.Contains(line, []byte("{{")):
		message += "; inside [ ] and { }, quote a value that contains {{"
	case strings.Contains(message, "mapping values"):
		message += `; check the indentation, and quote a value that contains ": "`
	case strings.Contains(message, "expected key"), strings.Contains(message, "'-' indicator"), strings.Contains(message, "expected ':'"):
		message += "; check the indentation"
	case strings.Contains(message, "end of stream"):
		message += "; a quote that opens here is never closed"
	}
	return fmt.Errorf("%s:%d: %s", path, at, message)
}

// firstBadLine finds the first line with which the text fails in this way. The library names the line where the
// enclosing block begins, or the one before it.
func firstBadLine(lines [][]byte, named int, message string) int {
	from := min(max(named, 1), len(lines))
	return from + sort.Search(len(lines)-from, func(i int) bool {
		for documents := yaml.NewDecoder(bytes.NewReader(bytes.Join(lines[:from+i], nil))); ; {
			if err := documents.Decode(&yaml.Node{}); err != nil {
				return !errors.Is(err, io.EOF) && strings.HasSuffix(err.Error(), message)
			}
		}
	})
}

// InYAMLTerms rewrites the decoder's messages, which name the forms of RON.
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
