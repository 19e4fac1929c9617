// Package render turns the results of commands into text: tables, wrapped prose, JSON and YAML.
// It knows no command. Text from elsewhere must pass [Clean] before it reaches a terminal.
package render

import (
	"slices"
	"strings"
)

// Style describes the terminal and the requested format.
type Style struct {
	Wide   bool // show every column
	Width  int  // 0 is unlimited
	Colour bool
}

// Column is one column of a table. If the table is too wide, the columns with the highest Drop are hidden first. A column with Drop 0 is always shown.
type Column struct {
	Head string
	Drop int
	Wide bool // shown only with Style.Wide
}

// Cell is a text and its SGR colour code, if it has one.
type Cell struct{ Text, Colour string }

// Paint returns the cell's text, coloured if the style allows it.
func (s Style) Paint(c Cell) string {
	if !s.Colour || c.Colour == "" {
		return c.Text
	}
	return "\x1b[" + c.Colour + "m" + c.Text + "\x1b[0m"
}

// Table draws rows without borders, so that they are easy to read and to grep. It returns the headings of the columns that fit.
func (s Style) Table(out *strings.Builder, cols []Column, rows [][]Cell) (shown []string) {
	widths := make([]int, len(cols))
	for i, c := range cols {
		widths[i] = len(c.Head)
	}
	for _, row := range rows {
		for i := range row {
			row[i].Text = Clean(row[i].Text)
			widths[i] = max(widths[i], Columns(row[i].Text))
		}
	}
	show := s.fit(cols, widths)
	for _, i := range show {
		shown = append(shown, cols[i].Head)
	}
	head := make([]Cell, len(cols))
	for i, c := range cols {
		head[i] = Cell{Text: c.Head}
	}
	for r, row := range append([][]Cell{head}, rows...) {
		var b strings.Builder
		for n, i := range show {
			text := row[i].Text
			if text == "" && r > 0 {
				text, row[i].Text = "-", "-"
			}
			b.WriteString(s.Paint(row[i]))
			if n < len(show)-1 {
				b.WriteString(strings.Repeat(" ", widths[i]-Columns(text)+2))
			}
		}
		out.WriteString(strings.TrimRight(b.String(), " ") + "\n")
	}
	return shown
}

// fit picks the columns that the terminal has room for.
func (s Style) fit(cols []Column, widths []int) []int {
	var show []int
	for i, c := range cols {
		if !c.Wide || s.Wide {
			show = append(show, i)
		}
	}
	for s.Width > 0 && !s.Wide {
		total, worst := -2, -1
		for n, i := range show {
			total += widths[i] + 2
			if cols[i].Drop > 0 && (worst < 0 || cols[i].Drop > cols[show[worst]].Drop) {
				worst = n
			}
		}
		if total <= s.Width || worst < 0 {
			break
		}
		show = slices.Delete(show, worst, worst+1)
	}
	return show
}

// Clean removes characters that could control a terminal or break a row.
func Clean(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f || r >= 0x80 && r < 0xa0 || r >= 0x200b && r <= 0x200f || r >= 0x2028 && r <= 0x202e ||
			r >= 0x2066 && r <= 0x2069 || r == 0x061c {
			return '?'
		}
		return r
	}, s)
}
