// Restarting an environment when one that it uses has a new address.

package coordinator

import (
	"context"
	"maps"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// readdressPause is how long after a failed restart the next one is requested.
const readdressPause = 2 * time.Minute

// wantsNewAddresses reports whether the live processes have an outdated address, and could be restarted now.
func (p *planner) wantsNewAddresses() bool {
	if !p.Serves() || len(p.Live.Revision.Uses) == 0 || p.gated || p.Deleted || len(p.Open()) > 0 || p.Holder() != "" {
		return false
	}
	addresses, problem := p.snapshot.Addresses(p.Live.Revision.Uses)
	if problem != "" || maps.Equal(addresses, p.Live.Progress.Addresses) {
		return false
	}
	if last := p.Newest; last.RequestedBy == record.ByAddress && last.State != model.Live && p.now().Sub(*last.FinishedAt) < readdressPause {
		return false
	}
	present, _ := p.snapshot.Place(p.Environment, p.Live.Selector)
	return len(present) > 0
}

// restartWithNewAddresses leaves out absent hosts, and has no canary and no watch: the old processes cannot reach what they use,
// so there is nothing to go back to.
func (r *run) restartWithNewAddresses(ctx context.Context, g cluster.RoleGuard, e *record.Environment, hosts int) error {
	defer r.rolloutsWake.Notify()
	request := record.Request{
		ID: ulid.Make().String(), Environment: e.Name, Action: model.Restart, From: e.Live.ID, Selector: e.Live.Selector,
		Policy: model.Policy{Absent: hosts, Watch: new(model.Duration)}, By: record.ByAddress, Unless: new(lastOrdinal(e)),
	}
	return r.Store.Fenced(ctx, g, request.Queue)
}
