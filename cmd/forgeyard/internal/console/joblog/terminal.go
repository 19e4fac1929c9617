// This file interprets a line as a terminal would: colours, carriage returns and erasing. Every other control sequence
// is dropped.

package joblog

import (
	"bytes"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Span is text in one style.
type Span struct {
	Text  string
	Class string // Class holds CSS classes: f0 to f7 for the colour, g0 to g7 for the background, bold, dim, italic and underline.
}

const escape = 0x1b

// maxColumns is how many characters of a line are shown.
const maxColumns = 2000

// style is a text style. A colour is 0 for the default, and otherwise 1 plus the number of one of the eight ANSI colours.
type style struct {
	colour, background           uint8
	bold, dim, italic, underline bool
}

func (s style) class() string {
	var names []string
	add := func(has bool, name string) {
		if has {
			names = append(names, name)
		}
	}
	add(s.colour > 0, "f"+strconv.Itoa(int(s.colour)-1))
	add(s.background > 0, "g"+strconv.Itoa(int(s.background)-1))
	add(s.bold, "bold")
	add(s.dim, "dim")
	add(s.italic, "italic")
	add(s.underline, "underline")
	return strings.Join(names, " ")
}

type cell struct {
	char  rune
	style style
}

// terminal interprets log lines as a terminal would. The current style carries over from line to line.
type terminal struct {
	style  style
	cells  []cell
	column int
}

func (t *terminal) line(raw []byte) (spans []Span, cut bool) {
	t.cells, t.column = t.cells[:0], 0
	for len(raw) > 0 {
		char, size := utf8.DecodeRune(raw)
		switch {
		case char == escape:
			if size = sequenceLength(raw); size > 2 && raw[1] == '[' {
				t.control(string(raw[2:size-1]), raw[size-1])
			}
		case char == '\r':
			t.column = 0
		case char == '\b':
			t.column = max(0, t.column-1)
		case unicode.IsControl(char) && char != '\t':
		case t.column >= maxColumns:
			cut = true
		case unicode.Is(unicode.Bidi_Control, char): // A bidirectional control character would make the browser reorder the text.
			t.put(utf8.RuneError)
		default:
			t.put(char)
		}
		raw = raw[size:]
	}
	var text []byte
	for i, c := range t.cells {
		text = utf8.AppendRune(text, c.char)
		if i+1 == len(t.cells) || t.cells[i+1].style != c.style {
			spans, text = append(spans, Span{string(text), c.style.class()}), text[:0]
		}
	}
	return spans, cut
}

func (t *terminal) put(char rune) {
	for len(t.cells) <= t.column {
		t.cells = append(t.cells, cell{char: ' '})
	}
	t.cells[t.column] = cell{char, t.style}
	t.column++
}

// control interprets one ANSI control sequence, given its parameters and its final byte.
func (t *terminal) control(parameters string, final byte) {
	var numbers []int
	for p := range strings.SplitSeq(strings.ReplaceAll(strings.ReplaceAll(parameters, "::", ":"), ":", ";"), ";") {
		n, err := strconv.ParseUint(p, 10, 16)
		if err != nil && p != "" { // Ignore an escape sequence whose parameters are not numbers, such as a terminal-specific one.
			return
		}
		numbers = append(numbers, int(n))
	}
	switch n := numbers[0]; {
	case final == 'm':
		t.style.set(numbers)
	case final == 'K' && n == 0:
		t.cells = t.cells[:min(len(t.cells), t.column)]
	case final == 'K' && n == 2:
		t.cells = t.cells[:0]
	case final == 'G':
		t.column = min(max(n, 1)-1, maxColumns)
	case final == 'C':
		t.column = min(t.column+max(n, 1), maxColumns)
	case final == 'D':
		t.column = max(t.column-max(n, 1), 0)
	}
}

func (s *style) set(codes []int) {
	for ; len(codes) > 0; codes = codes[1:] {
		switch n := codes[0]; {
		case n == 0:
			*s = style{}
		case n == 1:
			s.bold = true
		case n == 2:
			s.dim = true
		case n == 22:
			s.bold, s.dim = false, false
		case n == 3, n == 23:
			s.italic = n == 3
		case n == 4, n == 24:
			s.underline = n == 4
		case n >= 30 && n <= 37, n >= 90 && n <= 97:
			s.colour = uint8(n%10) + 1
		case n >= 40 && n <= 47, n >= 100 && n <= 107:
			s.background = uint8(n%10) + 1
		case n == 39:
			s.colour = 0
		case n == 49:
			s.background = 0
		case n == 38:
			s.colour, codes = extendedColour(codes)
		case n == 48:
			s.background, codes = extendedColour(codes)
		}
	}
}

// extendedColour parses the ANSI colour codes 38;5;N or 38;2;R;G;B, and returns the nearest of the eight basic colours. Only those are used, because
// they are readable on the log's background and the page may not use inline styles. The result "rest" begins with the last code that was consumed.
func extendedColour(codes []int) (colour uint8, rest []int) {
	nearest := func(r, g, b int) (bits uint8) {
		for i, part := range []int{r, g, b} {
			if 3*part > 2*max(r, g, b) {
				bits |= 1 << i
			}
		}
		return bits + 1
	}
	switch {
	case len(codes) >= 5 && codes[1] == 2:
		return nearest(codes[2], codes[3], codes[4]), codes[4:]
	case len(codes) < 3 || codes[1] != 5:
		return 0, codes[len(codes)-1:]
	case codes[2] < 16:
		return uint8(codes[2]%8) + 1, codes[2:]
	case codes[2] < 232:
		n := codes[2] - 16
		return nearest(n/36, n/6%6, n%6), codes[2:]
	}
	return 0, codes[2:] // a grey
}

// sequenceLength is the length of the escape sequence at the start of p. No sequence includes a newline.
func sequenceLength(p []byte) int {
	if len(p) < 2 || p[1] < ' ' || p[1] > '~' {
		return 1
	}
	switch p[1] {
	case ']', 'P', 'X', '^', '_': // These sequences carry a string, such as a window title or a link's address.
		end := bytes.IndexAny(p[2:], "\a\x1b\n")
		if end < 0 {
			return len(p)
		}
		if p[2+end] == '\a' {
			end++
		}
		return 2 + end // the terminator ESC \ is a sequence of its own
	}
	i, lastParameter := 1, byte('/')
	if p[1] == '[' {
		i, lastParameter = 2, '?'
	}
	for i < len(p) && p[i] >= ' ' && p[i] <= lastParameter {
		i++
	}
	if i < len(p) && p[i] > lastParameter && p[i] <= '~' {
		i++
	}
	return i
}

// appendVisible appends p without its escape sequences.
func appendVisible(to, p []byte) []byte {
	for {
		i := bytes.IndexByte(p, escape)
		if i < 0 {
			return append(to, p...)
		}
		to, p = append(to, p[:i]...), p[i+sequenceLength(p[i:]):]
	}
}

// Plain returns a short text without its escape sequences.
func Plain(text string) string { return string(appendVisible(nil, []byte(text))) }
