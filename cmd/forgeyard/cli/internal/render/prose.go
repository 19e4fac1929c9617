// This file wraps prose to the terminal's width.

package render

import (
	"regexp"
	"strings"

	"github.com/rivo/uniseg"
)

// Wrap breaks text at spaces into lines of the given width, where 0 means unlimited. The hang argument is the indentation
// of every line but the first. Words are never split, text that fits is unchanged, and colour sequences take no columns.
func Wrap(text string, width, hang int) string {
	if width <= 0 || Columns(text) <= width {
		return text
	}
	indent := strings.Repeat(" ", min(hang, width/3))
	var b strings.Builder
	column, words := 0, 0 // These describe the current line.
	for rest := text; rest != ""; {
		word := strings.TrimLeft(rest, " ")
		blanks := rest[:len(rest)-len(word)]
		if end := strings.IndexByte(word, ' '); end >= 0 {
			word = word[:end]
		}
		rest = rest[len(blanks)+len(word):]
		if words > 0 && column+len(blanks)+Columns(word) > width {
			b.WriteString("\n")
			blanks, column, words = indent, 0, 0
		}
		b.WriteString(blanks + word)
		column, words = column+len(blanks)+Columns(word), words+1
	}
	return b.String()
}

// Columns returns the display width of text. A Chinese character or an emoji takes two columns, and a combining accent
// none.
func Columns(text string) int { return uniseg.StringWidth(SGR.ReplaceAllString(text, "")) }

// SGR matches an escape sequence that sets a colour or a style.
var SGR = regexp.MustCompile("\x1b\\[[0-9;:]*m")

// colourCompanions removes the harmless escape sequences that grep, gcc and tput emit together with each colour code.
var colourCompanions = strings.NewReplacer("\x1b[K", "", "\x1b[0K", "", "\x1b(B", "")

// CleanLog sanitizes a line of a job's or a service's output. It keeps tabs. If colour is true, it also keeps colour and
// style codes, and resets them at the end of the line.
func CleanLog(line string, colour bool) string {
	if IsPlain(line) {
		return line
	}
	var out strings.Builder
	line = colourCompanions.Replace(line)
	styles := SGR.FindAllString(line, -1)
	for i, text := range SGR.Split(line, -1) {
		cells := strings.Split(text, "\t")
		for j := range cells {
			cells[j] = Clean(cells[j])
		}
		out.WriteString(strings.Join(cells, "\t"))
		if colour && i < len(styles) {
			out.WriteString(styles[i])
		}
	}
	if colour && styles != nil {
		out.WriteString("\x1b[0m")
	}
	return out.String()
}

// IsPlain reports whether a line has only printable ASCII and tabs, as most lines of a log do.
func IsPlain[Text string | []byte](line Text) bool {
	for i := range len(line) {
		if b := line[i]; b-' ' > '~'-' ' && b != '\t' {
			return false
		}
	}
	return true
}
