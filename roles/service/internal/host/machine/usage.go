// This file tells the CPU and memory meter which processes belong to which command, and names the kind of a command.

package machine

import (
	"cmp"
	"context"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/usage"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// kindOf returns the name of a command's process or task without the copy number, such as "worker" for
// "worker.2". For an unnamed command, it returns the command's purpose.
func kindOf(c process.Command) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(c.Name, "@"), ".") // The names of backup tasks begin with @.
	return cmp.Or(name, string(c.Purpose))
}

// measure adds a command's resource use to what Usage reports, until the returned function is called.
// "name" is the name of the command's container, or "" if it does not run in one.
func (m *Machine) measure(c process.Command, supervisorID int, name string, adopted bool) (forget func()) {
	if c.Purpose == process.Check { // A health check would exit before it could be measured.
		return func() {}
	}
	measured := usage.Command{Environment: c.Folder.Environment(), Kind: kindOf(c), Root: func() int { return supervisorID }, Supervised: name == ""}
	if name != "" { // A container must be measured separately, because its processes are not descendants of the runtime's client.
		measured.Root = func() int {
			r, err := m.containers.runtime()
			if err != nil {
				return 0
			}
			return r.PID(context.Background(), name)
		}
	}
	return m.meter.Track(measured, adopted)
}

// Usage implements keeper.Meter.
func (m *Machine) Usage() (model.Usage, error) { return m.meter.Measure() }
