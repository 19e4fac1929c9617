// This file escapes untrusted text for chats, so that mentions, links and markup have no effect but commands can still be pasted.

package notify

import (
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
)

// This matches the text that chats turn into mentions, links or entities even inside a
// code span. Inserting an invisible character prevents that.
var active = regexp.MustCompile(`(@|&|:/|\pL\.|\d\.\pL)`)

const wordJoiner = "\u2060"

// inert returns a text as a code span of one line in which no mention, link or markup takes effect.
func inert(text string, limit int) string {
	chars := []rune(strings.Join(strings.Fields(text), " "))
	if len(chars) > limit {
		chars = append(chars[:limit-1], '…')
	}
	for i, c := range chars {
		if twin, syntax := map[rune]rune{'`': '\'', '<': '‹', '>': '›', '\\': '∖'}[c]; syntax {
			chars[i] = twin
		} else if !unicode.IsGraphic(c) {
			chars[i] = '?'
		}
	}
	if len(chars) == 0 {
		return "?"
	}
	return "`" + active.ReplaceAllString(string(chars), "${1}"+wordJoiner) + "`"
}

// inertAdvice escapes a text like inert, but the text may contain shell commands. Each command gets its own code span, and is never shortened.
func inertAdvice(text string, limit int) string {
	var spans []string
	for _, part := range diagnosis.SplitAdvice(text) {
		span := inert(part.Text, limit)
		if part.Command && plainCommand.MatchString(part.Text) {
			span = "`" + inertCommand(part.Text) + "`"
		}
		limit -= utf8.RuneCountInString(span) + 1
		if limit < 0 && part.Command {
			spans = append(spans, "…")
			break
		}
		spans = append(spans, span)
		if limit <= 0 {
			break
		}
	}
	return strings.Join(spans, " ")
}

// plainCommand matches a command without anything that a shell would run, or that could end a code span.
var plainCommand = regexp.MustCompile(`^[\w ./:=,@*+'-]+$`)

var commandWord = regexp.MustCompile(`[\w.@+-]+|:/`)

// inertCommand keeps a chat from recognising mentions and links in a shell command, by inserting two single quotes
// into them. A shell removes those quotes, both inside and outside a single-quoted string.
func inertCommand(command string) string {
	return commandWord.ReplaceAllStringFunc(command, func(word string) string {
		if access.Permission(word).Known() {
			return word
		}
		return active.ReplaceAllString(word, "${1}''")
	})
}
