// This file uninstalls the old server after a move. It never connects by host name, because the names resolve to the new server by then.

package installer

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Retirement describes the old server that is to be uninstalled after a move. It is the machine on which this command runs.
type Retirement struct {
	Host  string   // Host is this machine's name in the fleet's folder.
	Lines []string // Lines describe this machine for the confirmation prompt.
}

// PlanRetirement inspects this machine before Forgeyard is uninstalled from it. It returns an error if the fleet may still depend on the machine.
// If force is set, it accepts a restore that the backups cannot confirm, but never one that they show to be missing or unfinished.
func (m *Move) PlanRetirement(ctx context.Context, force bool) (r Retirement, err error) {
	state, err := m.in.Machines.Inspect(ctx, machine.Here, nil)
	if err != nil {
		return r, errHost.Because("this machine cannot be inspected: %v", err).Hinted("run the command as root, or as a user who may use sudo")
	}
	machines := m.in.Folder.Machines()
	i := slices.IndexFunc(machines, func(host string) bool { return m.in.Folder.HostFiles().Owner(host) == state.Owner })
	if i < 0 {
		return r, plan.ErrBlocked.Because("nothing was installed on this machine from the fleet folder %s; nothing was changed", m.in.Folder.Dir).
			Hinted("run the command on the old server, with its folder")
	}
	r.Host = machines[i]
	facts := plan.RetirementFacts{Host: r.Host, Moved: m.Snapshot() != "", DaemonRuns: state.Runs(setup.DaemonUnit), Only: len(machines) == 1, Forced: force}
	if facts.Moved {
		facts.Successor, facts.NoRepository = m.Successor(ctx)
	} else {
		// The error is ignored, because a name that does not resolve is no evidence that the server was replaced.
		addresses, _ := m.in.LookupHost(ctx, r.Host)
		facts.NameLeadsAway = len(addresses) > 0 && !m.in.IsThisMachine(ctx, r.Host)
	}
	evidence, err := plan.Retire(facts)
	if err != nil {
		return r, err
	}
	own := slices.DeleteFunc(slices.Clone(state.Addresses), func(a netip.Addr) bool { return !a.IsGlobalUnicast() })
	r.Lines = []string{fmt.Sprintf("this machine (%s) was installed as %s", joinAddresses(own, ", "), r.Host), evidence}
	if out, err := m.in.Machines.Run(ctx, machine.Here, machine.Volumes, nil); err == nil && len(environmentsIn(out)) > 0 {
		r.Lines = append(r.Lines, "it keeps the files of "+strings.Join(environmentsIn(out), ", "))
	}
	return r, nil
}

// Retire uninstalls this machine.
func (m *Move) Retire(ctx context.Context, r Retirement) error {
	e := executor{in: m.in}
	return e.uninstallAt(ctx, machine.Here, r.Host)
}
