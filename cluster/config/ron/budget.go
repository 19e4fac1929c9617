// This file limits what a document expands to.

package ron

import (
	"fmt"
)

// MaxExpanded is the maximum size of a document in bytes, after its aliases and shorthand forms have been expanded.
// A value counts as its text plus ValueCost.
const (
	MaxExpanded = 16 << 20
	ValueCost   = 64
)

const codeExpanded = "FY-INPUT-002"

// These errors name the limit that a document has exceeded.
var (
	ErrExpanded = fmt.Errorf("the file expands to more than %d MiB, counting %d bytes extra for each value (%s)",
		MaxExpanded>>20, ValueCost, codeExpanded)
	ErrDepth = fmt.Errorf("values are nested deeper than %d (%s)", MaxDepth, codeExpanded)
)

// Spend charges a number of values and bytes of text to v's document. It returns an error that points at v once
// the document exceeds MaxExpanded. Code that makes many values out of few must call it before it makes them.
func (v Value) Spend(values, bytes int) error {
	if v.doc == nil { // The value was not parsed from a file.
		return nil
	}
	if v.doc.spent += values*ValueCost + bytes; v.doc.spent > MaxExpanded {
		return v.Errorf("%v", ErrExpanded)
	}
	return nil
}
