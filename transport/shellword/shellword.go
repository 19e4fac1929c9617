// Package shellword writes text as one word of a command for a POSIX shell.
package shellword

import (
	"regexp"
	"strings"
)

// Quote returns text in single quotes, so that a shell reads it as one word and expands nothing.
func Quote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

var plain = regexp.MustCompile(`^[\w./:@+,-][\w./:@+=,-]*$`)

// Argument is like [Quote], but leaves an argument that needs no quotes as it is. It suits commands that people read.
func Argument(text string) string {
	if plain.MatchString(text) {
		return text
	}
	return Quote(text)
}
