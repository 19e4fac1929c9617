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
	// maxWords and maxForms limit a sieve, because each form of a word's rarest letter takes a pass over the log.
	maxWords, maxForms = 32, 10
	// sampleSize is how many bytes of a block are counted to find the rare ones.
	sampleSize = 2 << 10
	escape     = '\x1b'
)

// A word is a sequence of letters. Each letter lists its possible forms, such as "k" and "K", or the digits.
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
	if w := wordOf(re); w != nil {
		return sieve{w}
	}
	switch re.Op {
	case syntax.OpCapture, syntax.OpPlus:
		return sieveOf(re.Sub[0])
	case syntax.OpRepeat:
		if re.Min > 0 {
			return sieveOf(re.Sub[0])
		}
	case syntax.OpConcat:
		var run word // of the last parts that are words
		for _, part := range re.Sub {
			w := wordOf(part)
			run = slices.Concat(run, w)
			next := sieve{run}
			if w == nil {
				run, next = nil, sieveOf(part)
			}
			if next.shortest() > s.shortest() {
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

// wordOf returns nil unless every match of an expression is a word, such as those of "GET", "[45]" or "[0-9]{3}".
func wordOf(re *syntax.Regexp) (w word) {
	switch re.Op {
	case syntax.OpLiteral:
		for _, r := range re.Rune {
			forms := []string{string(r)}
			for other := unicode.SimpleFold(r); re.Flags&syntax.FoldCase != 0 && other != r; {
				forms, other = append(forms, string(other)), unicode.SimpleFold(other)
			}
			w = append(w, forms)
		}
	case syntax.OpCharClass:
		var forms []string
		for bounds := range slices.Chunk(re.Rune, 2) {
			for r := bounds[0]; r <= bounds[1] && len(forms) <= maxForms; r++ {
				forms = append(forms, string(r))
			}
		}
		w = word{forms}
	case syntax.OpRepeat:
		if re.Min == re.Max && re.Min > 0 {
			w = slices.Repeat(wordOf(re.Sub[0]), re.Min)
		}
	}
	if len(w) == 0 || slices.ContainsFunc(w, isUnusable) {
		return nil
	}
	return w
}

// isUnusable reports whether a letter has too many forms, or the one that an expression sees in any invalid byte.
func isUnusable(forms []string) bool {
	return len(forms) == 0 || len(forms) > maxForms || slices.Contains(forms, string(utf8.RuneError))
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
		if i == len(w)-1 { // No next letter rules its hits out quickly.
			cost *= 4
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
	mayFollow := w[letter+1:].firstBytes()
	for at := 0; ; {
		i := bytes.IndexByte(block[at:], form[len(form)-1])
		if i < 0 {
			return starts
		}
		if at += i + 1; at < len(block) && !mayFollow[block[at]] {
			continue
		}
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

// firstBytes marks the bytes with which a word may begin, including that of a colour code.
func (w word) firstBytes() (marked [256]bool) {
	if len(w) == 0 {
		for b := range marked {
			marked[b] = true
		}
		return marked
	}
	for _, form := range w[0] {
		marked[form[0]] = true
	}
	marked[escape] = true
	return marked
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
