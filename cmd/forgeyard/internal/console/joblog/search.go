// This file searches a whole log for text, whatever its case and colours.

package joblog

import (
	"bytes"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Hit is a log line that matches a search, trimmed to the text around the match.
type Hit struct {
	Line                 int
	Before, Match, After string
}

// Hits is the result of a search.
type Hits struct {
	Total int // matching lines
	List  []Hit
}

// maxCarry bounds the unfinished line that a search holds, in bytes. A longer line is searched in parts that overlap.
const maxCarry = 1 << 20

type search struct {
	Hits
	text          string // the text to search for, in lower case
	ascii         bool
	skip, most    int
	line, lastHit int // the line number at which the `carry` buffer begins, and that of the last match
	carry         []byte
	plain, folded []byte
}

// Search counts the lines that contain text, and returns one page of them. The page omits the first `skip` matches, and has up to `most` lines.
func Search(read Source, text string, skip, most int) (Hits, error) {
	s := &search{skip: skip, most: most, line: 1, ascii: len(text) == utf8.RuneCountInString(text)}
	s.text = string(s.fold([]byte(text)))
	if text == "" || strings.Contains(text, "\n") {
		return Hits{}, nil
	}
	err := read(0, writerFunc(func(p []byte) error {
		end := bytes.LastIndexByte(p, '\n') + 1
		if end > 0 {
			s.carry = append(s.carry, p[:end]...)
			s.scan()
			s.carry = s.carry[:0]
		}
		if s.carry = append(s.carry, p[end:]...); len(s.carry) > maxCarry {
			s.scan()
			s.carry = append(s.carry[:0], s.carry[len(s.carry)-maxHead:]...)
		}
		return nil
	}))
	s.scan()
	return s.Hits, err
}

// fold returns p in lower case, with every character at the same offset.
func (s *search) fold(p []byte) []byte {
	s.folded = append(s.folded[:0], p...)
	for i, b := range p {
		if b-'A' < 26 {
			s.folded[i] = b + 'a' - 'A'
		} else if b >= 0xc0 && !s.ascii {
			char, size := utf8.DecodeRune(p[i:])
			if lower := unicode.ToLower(char); utf8.RuneLen(lower) == size {
				utf8.EncodeRune(s.folded[i:], lower)
			}
		}
	}
	return s.folded
}

func (s *search) scan() {
	const before, after = 60, 160 // bytes around a match
	s.plain = appendVisible(s.plain[:0], s.carry)
	folded, counted := s.fold(s.plain), 0
	eachLineWith(folded, s.text, func(start, end int) bool {
		s.line, counted = s.line+bytes.Count(folded[counted:start], newline), start
		if s.line == s.lastHit {
			return true
		}
		if s.lastHit, s.Total = s.line, s.Total+1; s.Total > s.skip && len(s.List) < s.most {
			from := start + bytes.Index(folded[start:end], []byte(s.text))
			to := from + len(s.text)
			s.List = append(s.List, Hit{
				s.line, printable(s.plain[max(start, from-before):from]), printable(s.plain[from:to]), printable(s.plain[to:min(end, to+after)]),
			})
		}
		return true
	})
	s.line += bytes.Count(folded[counted:], newline)
}

func printable(p []byte) string {
	return strings.Map(func(char rune) rune {
		if unicode.IsControl(char) || unicode.Is(unicode.Bidi_Control, char) {
			return ' '
		}
		return char
	}, strings.ToValidUTF8(string(p), ""))
}
