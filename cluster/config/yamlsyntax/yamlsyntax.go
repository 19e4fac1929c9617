// Package yamlsyntax is the one reader of YAML. It parses a file within fixed limits, and explains its syntax errors.
//
// This file has the explanations, and handles the version directive.
package yamlsyntax

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"sort"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster/config/ron"
)

// QuoteAdvice tells the user how to quote a shell command, so that YAML does not interpret its special characters.
const QuoteAdvice = "put the whole command in single quotes, or write it below run: |"

var (
	errorLine = regexp.MustCompile(`^yaml: (?:line (\d+): )?`)
	// startsAsSyntax matches a value that needs quotes because its beginning has a special meaning in YAML, as in `[a] b` or `@x`.
	startsAsSyntax = regexp.MustCompile("^\\s*(- +)?([\\w-]+: +)?([@`%]|[>|] *[^\\s#+0-9-]|(\"[^\"]*\"|'[^']*'|\\[.*\\]|\\{.*\\}) *[^\\s#:,\\]}])")
	// This matches the "?" of a URL query, a ${variable}, or a bare port such as :8080. YAML requires quotes around such values only inside brackets.
	syntaxInBrackets = regexp.MustCompile(`\?|\$\{|[\[, ]:\S`)
)

var version12 = regexp.MustCompile(`\A((?:[ \t]*(?:#.*|%TAG.*)?\r?\n)*%YAML[ \t]+1\.)2\b`)

// Readable rewrites a %YAML 1.2 directive, which the library rejects although it can read YAML 1.2.
func Readable(text []byte) []byte { return version12.ReplaceAll(text, []byte("${1}1")) }

// Explain adds the likely cause to a YAML syntax error, because the parser's message rarely names it.
func Explain(path string, text []byte, err error) error {
	m := errorLine.FindStringSubmatch(err.Error())
	if m == nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	message, lines := err.Error()[len(m[0]):], bytes.SplitAfter(text, []byte("\n"))
	named, _ := strconv.Atoi(m[1]) // the line number in the error message, or 0 if it has none
	at := min(max(named, 1), len(lines))
	if len(text) <= maxSearched {
		at = firstBadLine(lines, at, message)
	}
	switch line := lines[at-1]; {
	case strings.Contains(message, "exceeded max depth"):
		message = ron.ErrDepth.Error()
	case strings.Contains(message, "unknown escape"):
		message += "; a backslash inside double quotes begins an escape, so double it or use single quotes"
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
	case isBracketError(message) && syntaxInBrackets.Match(line):
		message += "; inside [ ] and { }, quote a value that contains ? or ${, or that begins with a colon"
	case strings.Contains(message, "mapping values"):
		message += `; check the indentation, and quote a value that contains ": "`
	case strings.Contains(message, "expected key"), strings.Contains(message, "'-' indicator"), strings.Contains(message, "expected ':'"):
		message += "; check the indentation"
	case strings.Contains(message, "end of stream"):
		message += "; a quote that opens here is never closed"
	}
	return fmt.Errorf("%s:%d: %s", path, at, message)
}

// isBracketError reports whether the library has failed inside [ ] or { }.
func isBracketError(message string) bool {
	return strings.Contains(message, "expected ',' or") || strings.Contains(message, "expected node content")
}

// maxSearched is the size of the largest file that firstBadLine is used for, because it parses a file up to 16 times.
const maxSearched = 64 << 10

// firstBadLine finds the first line at which parsing fails with the same error. The YAML library's own line number
// is less precise: it names the start of the enclosing block, or the line before that.
func firstBadLine(lines [][]byte, from int, message string) int {
	return from + sort.Search(len(lines)-from, func(i int) bool {
		for documents := yaml.NewDecoder(bytes.NewReader(bytes.Join(lines[:from+i], nil))); ; {
			if err := documents.Decode(&yaml.Node{}); err != nil {
				return !errors.Is(err, io.EOF) && strings.HasSuffix(err.Error(), message)
			}
		}
	})
}
