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

// active matches the character sequences that chat services turn into mentions, links or HTML
// entities, even inside a code span. Inserting an invisible character prevents that.
var active = regexp.MustCompile(`(@|&|:/|\pL\.|\d\.\pL)`)

const wordJoiner = "\u2060"

// inert formats a text as a single-line Markdown code span, so that mentions, links and markup in it have no effect.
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

// inertAdvice is like the function inert, for text that may contain shell commands. Each command gets its own code span, and is never truncated.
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

// plainCommand matches a shell command that is safe to show in a chat message. Such a command has no
// character that could start another command or close a Markdown code span.
var plainCommand = regexp.MustCompile(`^[\w ./:=,@*+'-]+$`)

var commandWord = regexp.MustCompile(`[\w.@+-]+|:/`)

// inertCommand inserts an empty pair of single quotes into each mention and link in a shell command, so that a chat does not
// recognise them. The command still works, because a shell removes the pair both inside and outside a single-quoted string.
func inertCommand(command string) string {
	return commandWord.ReplaceAllStringFunc(command, func(word string) string {
		if access.Permission(word).Known() {
			return word
		}
		return active.ReplaceAllString(word, "${1}''")
	})
}
