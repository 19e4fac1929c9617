// Package lazyregexp compiles a regular expression when it is first used. Every command of the binary initializes all packages, and an expression
// with a counted repetition, such as {1,253}, takes up to a millisecond to compile.
package lazyregexp

import (
	"regexp"
	"sync"
)

// Regexp returns the compiled expression. It is safe for concurrent use.
type Regexp func() *regexp.Regexp

// New is like [regexp.MustCompile], but compiles and panics only at the first use.
func New(expr string) Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(expr) })
}

// MatchString reports whether s contains a match.
func (r Regexp) MatchString(s string) bool { return r().MatchString(s) }
