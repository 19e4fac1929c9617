// This file draws tables whose long columns move below their row in a narrow terminal.

package shell

import (
	"slices"
	"strings"
)

// TableKeeping draws a table that never drops the columns named in keep. If such a column does not
// fit, its text is printed on an extra line below each row.
func (p *Painter) TableKeeping(keep []string, cols []Column, rows [][]Cell) {
	table := &Painter{Wide: p.Wide, Width: p.Width, Colour: p.Colour}
	shown := table.Table(cols, rows)
	lines := slices.Collect(strings.Lines(table.String()))
	p.WriteString(lines[0])
	for r, row := range rows {
		p.WriteString(lines[r+1])
		var missing []string
		for i, c := range cols {
			if slices.Contains(keep, c.Head) && !slices.Contains(shown, c.Head) && row[i].Text != "" {
				missing = append(missing, row[i].Text)
			}
		}
		if len(missing) > 0 {
			p.Hanging(4, "    %s", strings.Join(missing, ": "))
		}
	}
}
