// Tables whose long columns move below their row in a narrow terminal.

package cli

import (
	"slices"
	"strings"
)

// tableKeeping draws a table. Where a column named in keep does not fit, its text follows on a line below each row.
func (p *painter) tableKeeping(keep []string, cols []column, rows [][]cell) {
	table := &painter{wide: p.wide, width: p.width, colour: p.colour}
	shown := table.table(cols, rows)
	lines := slices.Collect(strings.Lines(table.String()))
	p.WriteString(lines[0])
	for r, row := range rows {
		p.WriteString(lines[r+1])
		var missing []string
		for i, c := range cols {
			if slices.Contains(keep, c.head) && !slices.Contains(shown, c.head) && row[i].text != "" {
				missing = append(missing, row[i].text)
			}
		}
		if len(missing) > 0 {
			p.hanging(4, "    %s", strings.Join(missing, ": "))
		}
	}
}
