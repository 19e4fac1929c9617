// This file finds the lines that may match a regular expression, so that a search runs the expression only on those.
//
// Go's expressions read every byte, at a few per cent of the speed at which the processor finds one particular byte.
// But most of them need one of a few words, and each word has a letter that is rare in a given log.

package output

import (
	"bytes"
	"regexp/syntax"
	"slices"
	"unicode"
	"unicode/utf8"
)

const (
	// maxWords limits a sieve, because each word takes its own pass over the log.
	maxWords = 32
	// sampleSize is how many bytes of a block are counted to find the rare ones.
	sampleSize = 2 << 10
	escape     = '\x1b'
)

// A word is a sequence of letters. Each letter lists its possible encodings, such as "k", "K" and Kelvin's sign.
type word [][]string

// A sieve lists words, of which every match of an expression contains one. The nil sieve lets every line pass.
type sieve []word

func newSieve(expression string) sieve {
	parsed, err := syntax.Parse(expression, syntax.Perl)
	if err != nil {
		return nil
	}
	return sieveOf(parsed)
}

func sieveOf(re *syntax.Regexp) (s sieve) {
	switch re.Op {
	case syntax.OpLiteral:
		if !slices.Contains(re.Rune, utf8.RuneError) && !slices.ContainsFunc(re.Rune, isInvalid) {
			return sieve{wordOf(re.Rune, re.Flags&syntax.FoldCase != 0)}
		}
	case syntax.OpCapture, syntax.OpPlus:
		return sieveOf(re.Sub[0])
	case syntax.OpRepeat:
		if re.Min > 0 {
			return sieveOf(re.Sub[0])
		}
	case syntax.OpConcat:
		for _, part := range re.Sub {
			if next := sieveOf(part); next.shortest() > s.shortest() {
				s = next
			}
		}
	case syntax.OpAlternate:
		for _, part := range re.Sub {
			next := sieveOf(part)
			if s = append(s, next...); next == nil || len(s) > maxWords {
				return nil
			}
		}
	}
	return s
}

func isInvalid(r rune) bool { return !utf8.ValidRune(r) }

func wordOf(runes []rune, ignoresCase bool) (w word) {
	for _, r := range runes {
		forms := []string{string(r)}
		for other := unicode.SimpleFold(r); ignoresCase && other != r; other = unicode.SimpleFold(other) {
			forms = append(forms, string(other))
		}
		w = append(w, forms)
	}
	return w
}

func (s sieve) shortest() (letters int) {
	for i, w := range s {
		if i == 0 || len(w) < letters {
			letters = len(w)
		}
	}
	return letters
}

// lines appends the offsets at which the lines of a block begin that may match, in ascending order.
func (s sieve) lines(starts []int, block []byte) []int {
	if s == nil {
		for at := 0; at < len(block); at = endOfLine(block, at) {
			starts = append(starts, at)
		}
		return starts
	}
	var counts [256]int
	for _, b := range block[:min(len(block), sampleSize)] {
		counts[b]++
	}
	for _, w := range s {
		rarest := w.rarest(&counts)
		for _, form := range w[rarest] {
			starts = w.lines(starts, block, rarest, form)
		}
	}
	slices.Sort(starts)
	return slices.Compact(starts)
}

// rarest returns the index of the letter whose last bytes have the lowest counts.
func (w word) rarest(counts *[256]int) (index int) {
	least := 0
	for i, forms := range w {
		cost := len(forms)
		for _, form := range forms {
			cost += counts[form[len(form)-1]]
		}
		if i == 0 || cost < least {
			index, least = i, cost
		}
	}
	return index
}

// lines appends the starts of the lines that have the word with one form of one of its letters. A colour code may split
// the word, so a line with one needs only that form's last byte.
func (w word) lines(starts []int, block []byte, letter int, form string) []int {
	nextColour := -1 // the offset of the first escape in the line of the last hit or behind it
	for at := 0; ; {
		i := bytes.IndexByte(block[at:], form[len(form)-1])
		if i < 0 {
			return starts
		}
		at += i + 1
		isWhole := w[:letter+1].ends(block[:at]) && w[letter+1:].begins(block[at:])
		if !isWhole && nextColour == len(block) {
			continue
		}
		start, end := bytes.LastIndexByte(block[:at-1], '\n')+1, endOfLine(block, at-1)
		if nextColour < start {
			nextColour = len(block)
			if i := bytes.IndexByte(block[start:], escape); i >= 0 {
				nextColour = start + i
			}
		}
		if isWhole || nextColour < end {
			starts, at = append(starts, start), end
		}
	}
}

func (w word) begins(text []byte) bool {
	for _, forms := range w {
		i := slices.IndexFunc(forms, func(f string) bool { return len(text) >= len(f) && string(text[:len(f)]) == f })
		if i < 0 {
			return false
		}
		text = text[len(forms[i]):]
	}
	return true
}

func (w word) ends(text []byte) bool {
	for _, forms := range slices.Backward(w) {
		i := slices.IndexFunc(forms, func(f string) bool {
			return len(text) >= len(f) && string(text[len(text)-len(f):]) == f
		})
		if i < 0 {
			return false
		}
		text = text[:len(text)-len(forms[i])]
	}
	return true
}

// endOfLine returns the offset behind the line that has the byte at an offset.
func endOfLine(block []byte, at int) int {
	if i := bytes.IndexByte(block[at:], '\n'); i >= 0 {
		return at + i + 1
	}
	return len(block)
}
