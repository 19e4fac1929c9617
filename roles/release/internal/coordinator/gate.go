// This file enforces a channel's gate: a promotion stays Pending until its version has been live and
// healthy in a given environment, and fails if that becomes impossible.

package coordinator

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/outcome"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// gatedPromotion is a promotion to a gated channel whose publication has not begun.
type gatedPromotion struct {
	ID        string
	State     model.State
	Approvals bool // whether the promotion has all the approvals that its channel requires
	Gate      *outcome.Gate
}

// gatedSQL selects the pending and approved promotions to channels that have a gate. Approved ones must be
// checked again, because cluster maintenance can delay them, and their version may be rolled back meanwhile.
const gatedSQL = `
SELECT p.id, p.state, (SELECT count(*) FROM forge.approvals a WHERE a.promotion_id = p.id) >= c.approvals, ` + outcome.GateSQL + `
  FROM forge.promotions p JOIN forge.channels c ON (c.project, c.name) = (p.project, p.channel)
 WHERE p.state IN ('Pending', 'Approved') AND c.after IS NOT NULL AND $1 IN ('', p.id)`

// applyGates evaluates each promotion's gate, and updates the promotions that have passed or failed
// theirs. It returns the IDs of the promotions that must not start, even if they are approved.
func (c *Coordinator) applyGates(ctx context.Context, g cluster.RoleGuard, gated []gatedPromotion) (held map[string]bool, err error) {
	held, opened, shut := map[string]bool{}, []string(nil), map[string]string{}
	for _, p := range gated {
		switch v := p.Gate.Decide(); {
		case v.State == outcome.Shut:
			held[p.ID], shut[p.ID] = true, v.Why
		case v.State == outcome.Open && p.State == model.Pending && p.Approvals:
			opened = append(opened, p.ID)
		// Enforce the gate even if the promotion is already approved.
		case v.State == outcome.Waiting:
			held[p.ID] = true
		}
	}
	if len(opened)+len(shut) == 0 {
		return held, nil
	}
	var approved int64
	err = c.write(ctx, g, func(b *pgx.Batch) {
		for id, why := range shut {
			b.Queue(`UPDATE forge.promotions SET state = 'Failed', reason = $2 WHERE id = $1 AND state IN ('Pending', 'Approved')`, id, why)
		}
		query.Affected(b, &approved, `UPDATE forge.promotions SET state = 'Approved' WHERE id = ANY ($1) AND state = 'Pending'`, opened)
	})
	if approved > 0 {
		c.Wake()
	}
	return held, err
}

// passesGate reports whether an approved promotion still satisfies its channel's gate. The answer may
// have changed since the coordinator last scanned the promotions.
func (c *Coordinator) passesGate(ctx context.Context, g cluster.RoleGuard, t task) (bool, error) {
	if !t.Gated || t.State != model.Approved {
		return true, nil
	}
	var gated []gatedPromotion
	if err := c.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) { query.Structs(b, &gated, gatedSQL, t.ID) }); err != nil {
		return false, err
	}
	held, err := c.applyGates(ctx, g, gated)
	return !held[t.ID], err
}
