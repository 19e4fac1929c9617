// This file formats durations, counts, sizes and plurals for people.

package render

import (
	"strconv"

	"github.com/forgeyard/forgeyard/transport/units"
)

// Span writes milliseconds as a duration.
func Span(ms int64) string { return units.Span(ms) }

// Ago writes an age in milliseconds; a negative one is unknown.
func Ago(ms int64) string {
	if ms < 0 {
		return "unknown"
	}
	return Span(ms) + " ago"
}

// Amount formats a count. The value -1 means that it is unknown.
func Amount(n int64) string {
	if n < 0 {
		return "unknown"
	}
	return strconv.FormatInt(n, 10)
}

// Count formats a number as Amount does, but takes an int.
func Count(n int) string { return Amount(int64(n)) }

// Plural appends an s unless n is 1.
func Plural(n int, word string) string {
	if n == 1 {
		return word
	}
	return word + "s"
}

// YesNo writes yes, no or, for nil, unknown.
func YesNo(b *bool) string {
	switch {
	case b == nil:
		return "unknown"
	case *b:
		return "yes"
	}
	return "no"
}

// Bytes formats a size in bytes for display.
func Bytes(n int64) string { return units.Bytes(n) }
