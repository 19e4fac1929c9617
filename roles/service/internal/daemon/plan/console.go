// This file chooses the hosts that serve the console's public name.

package plan

import (
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// ConsoleStep plans the orders that make hosts serve the console's public domain name. The fleet state
// s must include all environments, and s.Console must not be nil.
func ConsoleStep(s record.Snapshot, term Term) Step {
	step := Step{After: s.Console}
	step.Orders, step.Done = orderPlanner{&Planner{Environment: s.Console, term: term, snapshot: s, hosts: hostsByName(s)}}.orders()
	return step
}

// servesConsole reports whether a host should serve the console's domain name. It should not if an environment's `listen` takes the host's HTTP or HTTPS port.
func (p orderPlanner) servesConsole(h model.Host) bool {
	ports := wire.PortsOf(h)
	takesPort := func(e *record.Environment) bool {
		isLiveThere := e.Serves() && ports.Takes(e.Live.Revision.Listen)
		return !e.Deleted && e.Selects(h.Name) && (isLiveThere || ports.Takes(e.Settings.Listen))
	}
	return len(p.Domains) > 0 && !wire.IsOutdated(h.Capabilities) &&
		!slices.ContainsFunc(p.snapshot.Environments, takesPort)
}
