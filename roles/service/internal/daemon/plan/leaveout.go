// Leaving a host out of a rollout that has begun. A machine that has lost its power counts as present for some seconds, so a
// rollout may begin with it.

package plan

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// silentAfter is twice the interval at which a daemon records that it still sees a host.
const silentAfter = 6 * time.Second

// leaveOutSilent moves the hosts that have gone silent to the absent ones, if the policy allows so many, and reports whether it
// has done so. It keeps a host that was told to run the candidate or its `before`, because that may be what has killed the host.
func (p *rolloutPlanner) leaveOutSilent(r *record.Rollout) bool {
	if r.Restore != nil || p.age(p.term.Since) < reconnectTime {
		return false
	}
	ordered := r.Progress.Applying
	if r.Progress.Phase == model.Before {
		ordered = 1
	}
	var staying, silent []string
	for i, host := range r.Progress.Hosts {
		switch seen := p.hosts[host].LastSeen; {
		case seen == nil || p.age(*seen) <= silentAfter:
			staying = append(staying, host)
		case i < ordered:
			return false
		default:
			silent = append(silent, host)
		}
	}
	absent := slices.Concat(r.Progress.Absent, silent)
	allowed := len(staying) > 0 && len(absent) <= r.Policy.Absent
	if silent == nil || !allowed || p.snapshot.Unplaced(staying, r.Revision.Service) != "" {
		return false
	}
	r.Progress.Hosts, r.Progress.Absent = staying, absent
	p.store(r)
	return true
}
