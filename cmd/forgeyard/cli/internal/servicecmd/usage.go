// This file draws the CPU and memory of processes, below the tables of env status and host list.

package servicecmd

import (
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// processesPerHost is the maximum number of table rows for one host. JSON output is not limited.
const processesPerHost = 10

// usageTable has a row for each kind of process. The first row of a host also has its free memory.
type usageTable struct {
	withEnvironment bool
	rows            [][]shell.Cell
	omitted         int
}

// add appends a host's processes to the table. It does nothing if u is nil or lists no processes.
func (t *usageTable) add(host string, u *model.Usage) {
	if u == nil {
		return
	}
	t.omitted += max(0, len(u.Processes)-processesPerHost)
	for i, p := range u.Processes[:min(len(u.Processes), processesPerHost)] {
		name, free := p.Process, shell.Plain("")
		if t.withEnvironment {
			name = p.Environment + " " + name
		}
		if i == 0 {
			free = shell.Plain(u.Free())
		}
		t.rows = append(t.rows, append(shell.Cells(name, host, p.Percent(), p.Size()), free))
	}
}

func (t *usageTable) draw(p *shell.Painter) {
	if t.rows == nil {
		return
	}
	p.Line("")
	p.Table([]shell.Column{{Head: "PROCESS"}, {Head: "HOST"}, {Head: "CPU"}, {Head: "MEMORY"}, {Head: "HOST'S FREE MEMORY", Drop: 1}}, t.rows)
	if t.omitted > 0 {
		p.Line("%d smaller processes are left out; -o json lists all", t.omitted)
	}
}
