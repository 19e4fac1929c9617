// This file keeps an application from starting on a host until a recovery has judged its database elsewhere. The
// gateway does that, because the recovered rows cannot say whether a host has survived. Only its connection can.

package gateway

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
)

// withoutAwaiting returns the orders without those that would start an application which waits for its database. It
// deletes the recovered reports of those hosts, which say that the application runs there.
func (x *exchanger) withoutAwaiting(
	ctx context.Context, links map[string]*link, orders []record.Order,
) ([]record.Order, error) {
	if x.View().Generation <= fsm.FirstGeneration {
		return orders, nil
	}
	starts := x.firstStarts(links, orders)
	if len(starts) == 0 {
		return orders, nil
	}
	var awaited record.Awaited
	if err := x.Store.Batch(ctx, awaited.Queue); err != nil {
		return nil, err
	}
	starts = slices.DeleteFunc(starts, func(o record.Order) bool { return !awaited.Has(o.Environment) })
	if len(starts) == 0 {
		return orders, nil
	}
	err := x.Store.Batch(ctx, func(b *pgx.Batch) {
		for _, o := range starts {
			b.Queue(`DELETE FROM forge.host_reports WHERE (host, environment) = ($1, $2)`, o.Host, o.Environment)
		}
	})
	return slices.DeleteFunc(orders, func(o record.Order) bool { return slices.Contains(starts, o) }), err
}

// firstStarts returns the unsent orders that would start a service on a host which does not have it.
func (x *exchanger) firstStarts(links map[string]*link, orders []record.Order) (starts []record.Order) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, o := range orders {
		l := links[o.Host]
		isUnsent := l.stamps[o.Environment] != o.Stamp
		runsSomething := o.Wanted.Runs || o.Wanted.Rollout != ""
		if isUnsent && runsSomething && !l.reported[o.Environment] {
			starts = append(starts, o)
		}
	}
	return starts
}
