// Output: one result, five formats. Standard output holds data only.

package cli

import (
	"fmt"
	"io"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
)

// Formats of -o.
const (
	formatTable = "table"
	formatWide  = "wide"
	formatJSON  = "json"
	formatYAML  = "yaml"
	formatName  = "name"
)

func formats() []string {
	return []string{formatTable, formatWide, formatJSON, formatYAML, formatName}
}

// result is what a command has to say.
type result struct {
	doc   any            // for json and yaml
	names []string       // for name, as kind/name
	draw  func(*painter) // for table and wide
}

// print writes a result in the format that was asked for.
func (a *app) print(r result) error {
	switch a.format {
	case formatJSON:
		return writeJSON(a.io.Out, r.doc, "  ")
	case formatYAML:
		return writeYAML(a.io.Out, r.doc)
	case formatName:
		for _, n := range r.names {
			if _, err := fmt.Fprintln(a.io.Out, clean(n)); err != nil {
				return err
			}
		}
		return nil
	}
	p := a.painter()
	r.draw(p)
	_, err := io.WriteString(a.io.Out, p.String())
	return err
}

// column is one column of a table. Columns with drop 0 always stay; of the
// others, the highest go first when the terminal is too narrow.
type column struct {
	head string
	drop int
	wide bool // only in -o wide
}

// painter draws for people.
type painter struct {
	strings.Builder
	wide   bool
	width  int // 0 is unlimited
	colour bool
}

func (a *app) painter() *painter {
	return &painter{wide: a.format == formatWide, width: a.io.Width, colour: a.io.wantsColour(a.colour)}
}

// line writes one line; strings and cells among its arguments are cleaned for the terminal.
func (p *painter) line(format string, args ...any) {
	p.WriteString(p.text(format, args...) + "\n")
}

func (p *painter) text(format string, args ...any) string {
	for i, x := range args {
		switch x := x.(type) {
		case string:
			args[i] = clean(x)
		case cell:
			args[i] = p.paint(cell{clean(x.text), x.colour})
		}
	}
	return fmt.Sprintf(format, args...)
}

// The three colours; the words always say the same, so that colour is never the only carrier.
func (p *painter) good(s string) cell { return cell{s, "32"} }
func (p *painter) warn(s string) cell { return cell{s, "33"} }
func (p *painter) bad(s string) cell  { return cell{s, "31"} }

// cell is a text with a colour; plain text has none.
type cell struct {
	text   string
	colour string
}

func plain(s string) cell { return cell{text: s} }

// cells makes plain cells.
func cells(texts ...string) []cell {
	out := make([]cell, len(texts))
	for i, t := range texts {
		out[i] = plain(t)
	}
	return out
}

// prose writes a line as line does, and folds it.
func (p *painter) prose(format string, args ...any) {
	text := p.text(format, args...)
	p.WriteString(render.Prose(text, p.width) + "\n")
}

// hanging is prose of which all lines but the first begin in the given column.
func (p *painter) hanging(column int, format string, args ...any) {
	p.WriteString(wrap(p.text(format, args...), p.width, column) + "\n")
}

func (p *painter) style() render.Style {
	return render.Style{Wide: p.wide, Width: p.width, Colour: p.colour}
}

func (p *painter) paint(c cell) string {
	return p.style().Paint(render.Cell{Text: c.text, Colour: c.colour})
}

// table draws rows and returns the headings that fitted.
func (p *painter) table(cols []column, rows [][]cell) (shown []string) {
	columns := make([]render.Column, len(cols))
	for i, c := range cols {
		columns[i] = render.Column{Head: c.head, Drop: c.drop, Wide: c.wide}
	}
	body := make([][]render.Cell, len(rows))
	for i, row := range rows {
		for _, c := range row {
			body[i] = append(body[i], render.Cell{Text: c.text, Colour: c.colour})
		}
	}
	return p.style().Table(&p.Builder, columns, body)
}

// Short names for what most commands use of package render.
var (
	writeJSON = render.JSON
	writeYAML = render.YAML
	clean     = render.Clean
	wrap      = render.Wrap
	span      = render.Span
	ago       = render.Ago
	amount    = render.Amount
	count     = render.Count
	plural    = render.Plural
	yesNo     = render.YesNo
	bytesText = render.Bytes
)
