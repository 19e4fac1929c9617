// This file corrupts file contents by flipping a bit or by truncation.

package disk

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// Flip flips a random bit and describes the change.
func Flip(b []byte, rng *rand.Rand) (damaged []byte, what string) {
	at, bit := rng.IntN(len(b)), rng.IntN(8)
	damaged = slices.Clone(b)
	damaged[at] ^= 1 << bit
	return damaged, fmt.Sprintf("bit %d of byte %d of %d flipped", bit, at, len(b))
}

// Shorten returns a truncated copy of b, and a description of the damage. As n goes from 0 to
// lengths-1, the copy's length grows evenly from 0 to len(b)-1.
func Shorten(b []byte, n, lengths int) (damaged []byte, what string) {
	length := 0
	if lengths > 1 {
		length = (len(b) - 1) * n / (lengths - 1)
	}
	return slices.Clone(b[:length]), fmt.Sprintf("cut to %d of %d bytes", length, len(b))
}
