// This file holds notifications back while a recovery restores the environments, and then spares a chat those that the
// recovery has settled by itself.

package notify

import (
	"slices"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

// unfinishedRecoverySQL is true if the notification n announces a recovery that may still be in progress. The first
// restore has three minutes to begin, and the applications have a minute after the last one. An hour is the limit.
const unfinishedRecoverySQL = `
CASE WHEN n.message->>'kind' = 'fleet.restored' AND n.at BETWEEN coordination.clock() - interval '1 hour'
                                                             AND coordination.clock() + interval '1 minute'
     THEN EXISTS (SELECT FROM forge.environments WHERE NOT deleted) AND coordination.clock() < (
       SELECT coalesce(max(coalesce(r.finished_at, coordination.clock())) + interval '1 minute',
                       n.at + interval '3 minutes')
         FROM forge.rollouts r WHERE r.restore IS NOT NULL AND coalesce(r.finished_at, 'infinity') > n.at)
     ELSE false END`

// remedies maps each failure that a transaction announces to the kind of notification that ends it.
var remedies = map[model.News]model.News{
	model.RolloutReverted:   model.EnvironmentMended,
	model.RolloutRolledBack: model.EnvironmentMended,
	model.TaskFailed:        model.TaskMended,
	model.CertificateFailed: model.CertificateMended,
}

// ready returns the notifications that may be sent now, and marks those that a recovery covers.
func ready(fresh []unsent) []unsent {
	if i := slices.IndexFunc(fresh, func(s unsent) bool { return s.IsUnfinished }); i >= 0 {
		return fresh[:i]
	}
	i := slices.IndexFunc(fresh, func(s unsent) bool { return s.Message.Kind == model.FleetRestored })
	if i >= 0 {
		coverSettled(fresh[i+1:])
	}
	return fresh
}

// coverSettled marks the planned steps of a recovery, and each failure that has ended during it, with that end.
func coverSettled(during []unsent) {
	for i, s := range during {
		if s.Message.Kind == model.EnvironmentRestored || s.Message.Kind == model.MaintenanceEnded {
			during[i].IsCovered = true
		}
		remedy, isFailure := remedies[s.Message.Kind]
		endsIt := func(later unsent) bool {
			return later.Message.Kind == remedy && later.Message.Subject == s.Message.Subject
		}
		if end := slices.IndexFunc(during[i:], endsIt); isFailure && end >= 0 {
			during[i].IsCovered, during[i+end].IsCovered = true, true
		}
	}
}
