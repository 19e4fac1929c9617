// This file prints a result in one of five formats. Standard output holds only data.

package shell

import (
	"fmt"
	"io"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
)

// These are the values of -o.
const (
	FormatTable = "table"
	FormatWide  = "wide"
	formatJSON  = "json"
	FormatYAML  = "yaml"
	FormatName  = "name"
)

func formats() []string {
	return []string{FormatTable, FormatWide, formatJSON, FormatYAML, FormatName}
}

// Result is the output of a command.
type Result struct {
	Doc   any            // the value to print in the output formats json and yaml
	Names []string       // printed by the "name" output format, each as kind/name
	Draw  func(*Painter) // prints the result for the output formats table and wide
}

// Print writes a result in the format that was asked for.
func (a *App) Print(r Result) error {
	switch a.Format {
	case formatJSON:
		return WriteJSON(a.IO.Out, r.Doc, "  ")
	case FormatYAML:
		return WriteYAML(a.IO.Out, r.Doc)
	case FormatName:
		for _, n := range r.Names {
			if _, err := fmt.Fprintln(a.IO.Out, Clean(n)); err != nil {
				return err
			}
		}
		return nil
	}
	p := a.Painter()
	r.Draw(p)
	_, err := io.WriteString(a.IO.Out, p.String())
	return err
}

// Column is one column of a table. If the terminal is too narrow, the columns with the highest Drop are hidden first. A column with Drop 0 is always shown.
type Column struct {
	Head string
	Drop int
	Wide bool // only in -o wide
}

// Painter renders human-readable output.
type Painter struct {
	strings.Builder
	Wide   bool
	Width  int // 0 is unlimited
	Colour bool
	Names  *versionname.Namer // Names may be nil.
}

func (a *App) Painter() *Painter {
	return &Painter{
		Wide: a.Format == FormatWide, Width: a.IO.Width, Colour: a.IO.wantsColour(a.colour), Names: a.Names(),
	}
}

// Names returns the Namer of this invocation. It is nil if a program reads the output, which needs bare versions.
func (a *App) Names() *versionname.Namer {
	if a.Structured() || a.Format == FormatName {
		return nil
	}
	a.naming.Do(func() { a.names = versionname.NewNamer(a.Client) })
	return a.names
}

// VersionCell returns the name of a version for a table. Only the wide format has room for a long title.
func (p *Painter) VersionCell(environment, version string) versionname.Name {
	name := p.Names.Name(environment, version)
	if p.Wide {
		return name
	}
	return name.Short()
}

// Line writes one line; strings and cells among its arguments are cleaned for the terminal.
func (p *Painter) Line(format string, args ...any) {
	p.WriteString(p.text(format, args...) + "\n")
}

func (p *Painter) text(format string, args ...any) string {
	for i, x := range args {
		switch x := x.(type) {
		case string:
			args[i] = Clean(x)
		case Cell:
			args[i] = p.Paint(Cell{Clean(x.Text), x.Colour})
		}
	}
	return fmt.Sprintf(format, args...)
}

// Good returns s in green. As with Warn and Bad, the text must be clear without its colour.
func (p *Painter) Good(s string) Cell { return Cell{s, "32"} }

// Warn returns s in yellow.
func (p *Painter) Warn(s string) Cell { return Cell{s, "33"} }

// Bad returns s in red.
func (p *Painter) Bad(s string) Cell { return Cell{s, "31"} }

// Cell is a text with a colour; plain text has none.
type Cell struct {
	Text   string
	Colour string
}

func Plain(s string) Cell { return Cell{Text: s} }

// Cells returns table cells without any styling.
func Cells(texts ...string) []Cell {
	out := make([]Cell, len(texts))
	for i, t := range texts {
		out[i] = Plain(t)
	}
	return out
}

// LogLine writes a line of a job's or a service's output, with its tabs, and with its colours if colour is on.
func (p *Painter) LogLine(indent, line string) {
	p.WriteString(indent + render.CleanLog(strings.TrimRight(line, "\r\n"), p.Colour) + "\n")
}

// Prose is like Line, but wraps the text, and gives each advised command a line of its own.
func (p *Painter) Prose(format string, args ...any) {
	text := p.text(format, args...)
	p.WriteString(render.Prose(text, p.Width) + "\n")
}

// Hanging is like Prose, but indents all lines after the first to the given column.
func (p *Painter) Hanging(column int, format string, args ...any) {
	p.WriteString(render.Row(p.text(format, args...), p.Width, column) + "\n")
}

func (p *Painter) style() render.Style {
	return render.Style{Wide: p.Wide, Width: p.Width, Colour: p.Colour}
}

func (p *Painter) Paint(c Cell) string {
	return p.style().Paint(render.Cell{Text: c.Text, Colour: c.Colour})
}

// Table prints a table, and returns the headings of the columns that fit the terminal's width.
func (p *Painter) Table(cols []Column, rows [][]Cell) (shown []string) {
	columns := make([]render.Column, len(cols))
	for i, c := range cols {
		columns[i] = render.Column{Head: c.Head, Drop: c.Drop, Wide: c.Wide}
	}
	body := make([][]render.Cell, len(rows))
	for i, row := range rows {
		for _, c := range row {
			body[i] = append(body[i], render.Cell{Text: c.Text, Colour: c.Colour})
		}
	}
	return p.style().Table(&p.Builder, columns, body)
}

// These are short aliases for the functions of package render that most commands use.
var (
	WriteJSON = render.JSON
	WriteYAML = render.YAML
	Clean     = render.Clean
	Wrap      = render.Wrap
	Span      = render.Span
	Ago       = render.Ago
	Amount    = render.Amount
	Count     = render.Count
	Plural    = render.Plural
	YesNo     = render.YesNo
	BytesText = render.Bytes
)
