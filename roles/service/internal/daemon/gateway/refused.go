// This file handles reports that PostgreSQL refuses. They are stored separately, so that one environment's report
// cannot hold up the other environments' reports and orders.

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

// add handles a failed attempt to store reports. If PostgreSQL rejected the transaction, it marks each report's environment as a possible cause.
func (s suspects) add(reports []reportRow, err error) {
	if query.State(err) != "" {
		for _, r := range reports {
			s[r.Report.Environment] = true
		}
	}
}

// split separates the reports of the environments in s, grouped by environment, from the reports that can share one transaction.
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

// storeApart stores each environment's reports in a transaction of their own. It queues those that fail again, and
// returns the last error.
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
