// This file plans the steps that remove machines from the fleet.

package plan

import (
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Removal describes the machine to remove.
type Removal struct {
	Machine Machine
	Lost    bool     // the machine is lost, so the command does not contact it
	Serves  []string // the environments that run on it
}

// Remove takes a machine out of the fleet and uninstalls it. The parameter f describes the remaining daemons.
func Remove(f Facts, removal Removal) (p Plan) {
	m, lost := removal.Machine, removal.Lost
	switch {
	case len(m.Issued) == 0:
		p.refuse(ErrBlocked.Because("the fleet has no machine named %q", m.Host).Hinted("see fleet.yaml"))
	case len(f.Daemons) == 0:
		p.refuse(ErrBlocked.Because("%s is the last daemon, so it cannot be removed", m.Host).
			Hinted("%s. To uninstall the fleet: forgeyard fleet remove --all", RecoveryAdvice))
	case !m.Reached():
		p.refuse(ErrBlocked.Because("%s does not answer: %s", m.Host, m.Unreachable).Hinted("if it is permanently lost, add --lost"))
	case len(removal.Serves) > 0:
		p.refuse(ErrBlocked.Because("%s still serves %v", m.Host, removal.Serves).
			Hinted("remove its labels with forgeyard host label, so that it stops its services"))
	}
	if p.Refusal != nil {
		return p
	}
	// Remove the machine's daemon before its agent. If the cluster refuses to give up the daemon, the agent has then not been drained for nothing.
	for _, r := range m.Issued {
		switch {
		case r == setup.Daemon && lost:
			p.add(Expel, m.Host, r)
		case r == setup.Daemon:
			p.add(Leave, m.Host, r)
		case r.IsAgent() && !lost:
			p.add(Drain, m.Host, r)
		}
	}
	// By default, abort the removal if the machine's certificates cannot be revoked. If the machine is lost, somebody else may have its private keys.
	unrevoked := operation.Stop
	if !lost {
		p.uninstall(m, operation.Stop)
		unrevoked = operation.Warn
	}
	for _, r := range m.Issued {
		p.Steps = append(p.Steps, Step{Kind: Revoke, Host: m.Host, Role: r, OnFailure: unrevoked})
		if r == setup.TrustedAgent {
			p.Steps = append(p.Steps, Step{Kind: Distrust, Host: m.Host, OnFailure: operation.Warn})
		}
		p.Steps = append(p.Steps, Step{Kind: Unlist, Host: m.Host, Role: r, OnFailure: operation.Warn})
	}
	p.add(Forget, m.Host, "")
	return p
}

// RemoveAll plans to uninstall Forgeyard from every reachable machine, with the daemons last. It also
// returns the unreachable machines, each with its error.
func RemoveAll(f Facts) (p Plan, unreachable []string) {
	for _, m := range slices.Backward(f.Machines) {
		if m.Reached() {
			p.uninstall(m, operation.Continue)
		} else {
			unreachable = append(unreachable, m.Host+": "+m.Unreachable)
		}
	}
	return p, unreachable
}

func (p *Plan) uninstall(m Machine, onFailure operation.OnFailure) {
	if m.IsOurs() {
		p.Steps = append(p.Steps, Step{Kind: Uninstall, Host: m.Host, OnFailure: onFailure})
	} else {
		p.Remarks = append(p.Remarks, m.Host+": nothing there was installed from this folder under this name, so the machine stays as it is")
	}
}
