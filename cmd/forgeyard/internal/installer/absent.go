// This file lets commands continue without the machines that are switched off.

package installer

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// WithoutAbsent lets a fleet-wide command skip machines that are switched off, by moving them from f.Machines to f.LeftOut. A machine
// counts as off only if ssh cannot reach it and the daemons also list it as disconnected. A wrong address or a failed login therefore
// still stops the command. The rule is looser for a command that adds machines: it skips any existing machine that ssh cannot reach.
func (fleet Fleet) WithoutAbsent(ctx context.Context, f plan.Facts, added []string, command string) plan.Facts {
	if len(f.Machines) < len(fleet.Folder.Machines()) {
		return f
	}
	f.Machines = slices.DeleteFunc(slices.Clone(f.Machines), func(m plan.Machine) bool {
		if m.Unreachable == "" || slices.Contains(added, m.Host) {
			return false
		}
		known, connected := fleet.presence(ctx, m)
		if !known || connected && added == nil {
			return false
		}
		f.LeftOut = append(f.LeftOut, m.LeaveOut(command))
		return true
	})
	return f
}

// presence reports whether any role of a machine has ever connected to the daemons, and whether one is connected now.
func (fleet Fleet) presence(ctx context.Context, m plan.Machine) (known, connected bool) {
	for _, r := range m.Roles {
		switch r {
		case setup.Daemon:
			if row, _, err := fleet.Member(ctx, m.Host, fleet.Folder.Hosts); err == nil && !row.Node.IsZero() {
				known, connected = true, connected || row.Health == health.MemberHealthy
			}
		case setup.DeployHost:
			if link, err := fleet.Link(ctx, fleet.HostName(m.Host)); err == nil && link.LastSeen != nil {
				known, connected = true, connected || link.Present || link.Unknown
			}
		default:
			if agent, err := Call1(ctx, fleet, API.Agent, r.ID(fleet.Folder.NameOf(m.Host))); err == nil && agent.Session != "" {
				known, connected = true, connected || agent.Node != "" && agent.State != model.AgentAway
			}
		}
	}
	return known, connected
}

// ReportLeftOut warns of each machine that a command skips.
func (fleet Fleet) ReportLeftOut(machines []plan.LeftOut) {
	for _, m := range machines {
		fleet.Note("%s", m.Warning)
		if fleet.LeftOut != nil {
			fleet.LeftOut(m.Host)
		}
	}
}
