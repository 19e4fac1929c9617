// This file predicts what the loss of hosts would do. It does so by evaluating the fleet's health as if those hosts were disconnected.

package judge

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Without returns the live environments that would be affected if the named hosts were lost.
func Without(s record.Snapshot, lost []string) (effects []diagnosis.EnvironmentEffect) {
	s.Hosts = slices.Clone(s.Hosts)
	for i, h := range s.Hosts {
		s.Hosts[i].Present = h.Present && !slices.Contains(lost, h.Name)
	}
	byName := map[string]diagnosis.EnvironmentEffect{}
	for _, e := range s.Environments {
		p := Place{e, s}
		gone := slices.DeleteFunc(namesOf(p.members()), func(host string) bool { return !slices.Contains(lost, host) })
		if p.live() && len(gone) > 0 {
			byName[e.Name] = p.effectOfLosing(gone)
		}
	}
	for _, e := range s.Environments {
		if byName[e.Name].Impact == diagnosis.ImpactDown {
			failUsers(s, e.Name, byName)
		}
	}
	for _, e := range s.Environments {
		if effect := byName[e.Name]; effect.Impact == diagnosis.ImpactDegraded {
			if reason := (Place{e, s}).lacksWorkingCopy(); reason != "" {
				effect.Effect = diagnosis.Effect{Impact: diagnosis.ImpactIndirect, Reason: reason}
				byName[e.Name] = effect
				failUsers(s, e.Name, byName)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		effect := byName[name]
		effect.Name = name
		effects = append(effects, effect)
	}
	return effects
}

func (p Place) effectOfLosing(gone []string) (effect diagnosis.EnvironmentEffect) {
	present, _ := p.Place(p.Environment, p.Live.Selector)
	outage := p.outage(present, nil)
	effect.Impact = diagnosis.ImpactDegraded
	if outage.Down {
		effect.Impact = diagnosis.ImpactDown
	}
	switch {
	case p.HasHome() && p.NewestBackup() == nil:
		effect.Reason = "its data is on " + p.Home.Host + ", and has no backup"
	case p.HasHome():
		effect.Reason = "its data is on " + p.Home.Host + "; its last backup is " + p.NewestBackup().Summary()
	case len(present) == 0 && len(p.Live.Revision.Service.Volumes) > 0 && p.NewestBackup() == nil:
		effect.Reason = "its data is on " + record.Names(gone) + ", and has no backup"
	case len(present) == 0:
		effect.Reason = "it has no connected host other than " + record.Names(gone)
	default:
		effect.Reason = cmp.Or(outage.Detail, "it goes on serving on "+record.Names(present))
	}
	present, absent := p.Place(p.Environment, p.Settings.Hosts) // Use the host labels from the settings, because the next rollout will use those.
	effect.Obstacle = cmp.Or(record.Obstacle(p.Settings.Hosts, present, absent, p.Settings.Rollout.Absent), p.Unplaced(present, p.Live.Revision.Service))
	return effect
}

// lacksWorkingCopy reports why no connected host runs all the used environments that must be on the
// same host as this one. It returns "" if such a host exists.
func (p Place) lacksWorkingCopy() string {
	present, _ := p.Place(p.Environment, p.Live.Selector)
	candidates := slices.Clone(present)
	for _, name := range slices.Sorted(maps.Keys(p.Live.Progress.Addresses)) {
		i := slices.IndexFunc(p.Environments, func(e *record.Environment) bool { return e.Name == p.Live.Revision.Uses[name] })
		if i < 0 || !wire.IsOwnCopy(p.Live.Progress.Addresses[name]) {
			continue
		}
		used := Place{p.Environments[i], p.Snapshot}
		candidates = slices.DeleteFunc(candidates, func(host string) bool {
			return !used.live() || !used.Member(p.Host(host)) || used.hasStopped(used.Reports[host])
		})
		if len(candidates) == 0 {
			return fmt.Sprintf("it uses %s, which has no working copy on %s", used.Name, record.Names(present))
		}
	}
	return ""
}

// failUsers marks as affected the environments that depend on a broken environment through `uses`, directly or indirectly.
func failUsers(s record.Snapshot, broken string, byName map[string]diagnosis.EnvironmentEffect) {
	for _, e := range s.Environments {
		effect := byName[e.Name]
		works := Place{e, s}.live() && effect.Impact != diagnosis.ImpactDown && effect.Impact != diagnosis.ImpactIndirect
		if works && slices.Contains(slices.Collect(maps.Values(e.Live.Revision.Uses)), broken) {
			effect.Effect = diagnosis.Effect{Impact: diagnosis.ImpactIndirect, Reason: "it uses " + broken}
			byName[e.Name] = effect
			failUsers(s, e.Name, byName)
		}
	}
}

// The codes of the notes about single points of failure.
const (
	CodeSingleHost    = "FY-SVC-033"
	CodeNeedsAllHosts = "FY-SVC-034"
)

// SinglePoints returns notes about the environments for which the loss of a single host would stop the service or block deployments.
func SinglePoints(s record.Snapshot) (notes []health.Finding) {
	var single, strict []string
	firstHost := ""
	for _, e := range s.Environments {
		p := Place{e, s}
		if !p.live() {
			continue
		}
		if host := p.indispensableHost(); host != "" {
			single = append(single, e.Name+" on "+host)
			firstHost = cmp.Or(firstHost, host)
		} else if e.Settings.Rollout.Absent == 0 && len(p.members()) > 1 {
			strict = append(strict, e.Name)
		}
	}
	if single != nil {
		notes = append(notes, health.Finding{
			Code: CodeSingleHost, Severity: health.SeverityNote, Summary: fmt.Sprintf("environments that depend on a single host: %d", len(single)),
			Evidence: record.Names(single), Fix: "see what its loss would do: forgeyard cluster whatif --lose " + firstHost,
		})
	}
	if strict != nil {
		notes = append(notes, health.Finding{
			Code: CodeNeedsAllHosts, Severity: health.SeverityNote, Evidence: record.Names(strict), Fix: "add rollout: {absent: 1} to the environment's file",
			Summary: fmt.Sprintf("environments that cannot be deployed to while one host is absent: %d", len(strict)),
		})
	}
	return notes
}

// indispensableHost returns a host that is the only one able to run the service, or one of its processes. It returns "" if there is no such host.
func (p Place) indispensableHost() string {
	if members := p.members(); len(members) == 1 {
		return members[0].Name
	}
	processes := p.Live.Revision.Service.Processes
	for _, name := range slices.Sorted(maps.Keys(processes)) {
		able := slices.DeleteFunc(p.members(), func(h model.Host) bool { return !h.Carries(processes[name].Hosts) })
		if len(able) == 1 && processes[name].Copies() > 0 {
			return able[0].Name
		}
	}
	return ""
}
