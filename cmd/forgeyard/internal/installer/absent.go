// This file lets commands continue without the machines that are switched off.

package installer

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/runner"
)

// withoutAbsent lets a fleet-wide command skip machines that are switched off, by moving them from f.Machines to f.LeftOut. A machine
// counts as off only if ssh cannot reach it and the daemons also list it as disconnected. A wrong address or a failed login therefore
// still stops the command. The rule is looser for a command that adds machines: it skips any existing machine that ssh cannot reach.
func (in Installer) withoutAbsent(ctx context.Context, f plan.Facts, added []string, command string) plan.Facts {
	if len(f.Machines) < len(in.Folder.Machines()) || in.restoring != nil {
		return f
	}
	f.Machines = slices.DeleteFunc(slices.Clone(f.Machines), func(m plan.Machine) bool {
		if m.Unreachable == "" || slices.Contains(added, m.Host) {
			return false
		}
		known, connected := in.presence(ctx, m)
		if !known || connected && added == nil {
			return false
		}
		f.LeftOut = append(f.LeftOut, m.LeaveOut(command))
		return true
	})
	return f
}

// presence reports whether any role of a machine has ever connected to the daemons, and whether one is connected now.
func (in Installer) presence(ctx context.Context, m plan.Machine) (known, connected bool) {
	for _, r := range m.Roles {
		switch r {
		case setup.Daemon:
			if row, _, err := in.member(ctx, m.Host, in.Folder.Hosts); err == nil && !row.Node.IsZero() {
				known, connected = true, connected || row.Health == health.MemberHealthy
			}
		case setup.DeployHost:
			if link, err := in.link(ctx, in.label(m.Host)); err == nil && link.LastSeen != nil {
				known, connected = true, connected || link.Present
			}
		default:
			if agent, err := call1(ctx, in, API.Agent, r.ID(in.Folder.NameOf(m.Host))); err == nil && agent.Session != "" {
				known, connected = true, connected || agent.Node != "" && agent.State != runner.AgentAway
			}
		}
	}
	return known, connected
}

func (in Installer) reportLeftOut(machines []plan.LeftOut) {
	for _, m := range machines {
		in.Note("%s", m.Warning)
		if in.LeftOut != nil {
			in.LeftOut(m.Host)
		}
	}
}
