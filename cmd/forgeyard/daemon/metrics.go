// This file holds the metrics of the roles' database writes, their guards and Raft proposals.

package daemon

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster/obs"
	"github.com/forgeyard/forgeyard/roles/store"
)

// meters are the metrics that are updated as events occur. All others are computed at each scrape.
type meters struct {
	fences    *obs.Fences
	guards    *obs.Guards
	proposals *obs.Proposals
}

func newMeters(out Outside) meters {
	return meters{
		fences: obs.NewFences(obs.NoSpans, out.Logger), guards: obs.NewGuards(out.Tracer), proposals: obs.NewProposals(obs.NoSpans, out.Now),
	}
}

// fenced updates the metrics for one database operation that was checked against its role's epoch.
func (f meters) fenced(ctx context.Context, op store.Operation) {
	traceFence(ctx, op)
	f.fences.Observe(ctx, obs.FencedOperation{
		Kind: string(op.Kind), Role: op.Role, Generation: op.Generation, Epoch: op.Epoch,
		Began: op.Began, Took: op.Took, Outcome: op.Outcome.String(), Err: op.Err,
	})
}
