// Package storable sanitizes untrusted text for PostgreSQL and JSON.
package storable

import (
	"strings"
	"unicode/utf8"
)

// Text truncates s to at most limit bytes without splitting a rune. It replaces NUL and invalid UTF-8, which PostgreSQL
// refuses, with U+FFFD.
func Text(s string, limit int) string {
	s = strings.ToValidUTF8(strings.ReplaceAll(s, "\x00", "\uFFFD"), "\uFFFD")
	if len(s) <= limit {
		return s
	}
	for limit > 0 && !utf8.RuneStart(s[limit]) {
		limit--
	}
	return s[:limit]
}
