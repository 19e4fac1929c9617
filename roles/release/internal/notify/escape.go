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

// Chats find mentions, links and entities also inside a code span. An invisible character keeps them from matching.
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

// inertAdvice is inert for a text that may have commands. Each command gets a code span of its own, and is never shortened.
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

// inertCommand breaks mentions and links with two quotes, which a shell removes both inside and outside of single quotes.
func inertCommand(command string) string {
	return commandWord.ReplaceAllStringFunc(command, func(word string) string {
		if access.Permission(word).Known() {
			return word
		}
		return active.ReplaceAllString(word, "${1}''")
	})
}
