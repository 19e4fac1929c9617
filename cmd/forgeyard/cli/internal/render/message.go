// This file lays a message out for a terminal, with each advised command on a line of its own.

package render

import (
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
)

// label matches a prefix such as "why: ".
var label = regexp.MustCompile(`^ *[A-Za-z]{2,8}: `)

// Prose lays a message out, and indents its continuation past a leading label such as "why: ".
func Prose(text string, width int) string {
	prefix := label.FindString(text)
	return layOut(prefix, text[len(prefix):], width, len(prefix), false)
}

// Row is like Prose for a row whose value begins at a column. A command that begins the value stays in that column.
func Row(text string, width, column int) string {
	if column == 0 || len(text) < column || text[column-1] != ' ' {
		return layOut("", text, width, column, false)
	}
	return layOut(text[:column], text[column:], width, column, true)
}

// Advises reports whether a message has a command.
func Advises(message string) bool {
	return slices.ContainsFunc(diagnosis.SplitAdvice(message), func(p diagnosis.AdvicePart) bool { return p.Command })
}

// layOut wraps the prose of a message, but never its commands, because half of a pasted command may do something else.
// Without a terminal the message stays on one line, for scripts that search it.
func layOut(prefix, message string, width, hang int, inColumn bool) string {
	if width <= 0 {
		return prefix + message
	}
	if !Advises(message) {
		return Wrap(prefix+message, width, hang)
	}
	indent := strings.Repeat(" ", min(hang, width/3))
	var lines []string
	for i, part := range diagnosis.SplitAdvice(message) {
		prose := strings.TrimRight(part.Text, " `")
		switch {
		case i == 0 && !part.Command:
			if prose = prefix + prose; prose != "" {
				lines = append(lines, Wrap(strings.TrimRight(prose, " "), width, hang))
			} else {
				indent = strings.TrimSuffix(part.Text, "  ")
			}
		case i == 0 && (inColumn || prefix == ""):
			lines = append(lines, prefix+part.Text)
		case i == 0:
			lines = append(lines, strings.TrimRight(prefix, " "), indent+"  "+part.Text)
		case part.Command:
			lines = append(lines, indent+"  "+part.Text)
		default:
			if prose = strings.TrimLeft(prose, "`;,.: "); prose != "" {
				lines = append(lines, Wrap(indent+prose, width, hang))
			}
		}
	}
	return strings.Join(lines, "\n")
}
