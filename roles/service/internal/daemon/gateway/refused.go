// This file handles host reports that PostgreSQL refuses to store. They are retried in separate transactions,
// so that one environment's bad report cannot block the reports and orders of other environments.

package gateway

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
)

// suspects is the set of environments whose reports may have made PostgreSQL reject a transaction. An
// environment stays in the set until its report is stored.
type suspects map[string]bool

// add is called after a failure to store the hosts' reports. If PostgreSQL itself rejected the
// transaction, any of the reports may be the cause, so add marks all their environments as suspects.
func (s suspects) add(reports []reportRow, err error) {
	if query.State(err) != "" {
		for _, r := range reports {
			s[r.Report.Environment] = true
		}
	}
}

// split returns the host reports that can be stored in one shared transaction. Reports about the
// suspect environments in s are returned separately, grouped by environment.
func (s suspects) split(reports []reportRow) (shared []reportRow, apart map[string][]reportRow) {
	if len(s) == 0 {
		return reports, nil
	}
	apart = map[string][]reportRow{}
	for _, r := range reports {
		if name := r.Report.Environment; s[name] {
			apart[name] = append(apart[name], r)
		} else {
			shared = append(shared, r)
		}
	}
	return shared, apart
}

// storeApart stores host reports in a separate transaction for each environment. It requeues the
// reports that it could not store, and returns the last error.
func (x *exchanger) storeApart(ctx context.Context, links map[string]*link, apart map[string][]reportRow) (failure error) {
	clear(x.suspects)
	unreachable := false
	for _, name := range slices.Sorted(maps.Keys(apart)) {
		if !unreachable {
			err := x.Store.Batch(ctx, func(b *pgx.Batch) { b.Queue(reportsSQL, apart[name]) })
			if err == nil {
				continue
			}
			failure, unreachable = fmt.Errorf("store the hosts' reports about %s: %w", name, err), query.State(err) == ""
		}
		x.suspects[name] = true
		x.giveBack(batch{links: links, reports: apart[name]})
	}
	return failure
}
