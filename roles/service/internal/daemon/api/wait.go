// This file shows a rollout, and holds the answer back until the rollout has ended.

package api

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// maxWaitMillis limits how long a long poll waits. It is shorter than the time after which a client gives up on a silent daemon.
	maxWaitMillis = 2000
	// waitRest is the minimum pause between two database reads for one waiting request. Without it, every host report in the fleet would cause a read.
	waitRest = 5 * time.Millisecond
)

func (a API) showRollout(_ http.ResponseWriter, r *http.Request) (int, model.Rollout, error) {
	millis, err := number(r, "wait_ms", 0, maxWaitMillis)
	if err != nil {
		return 0, model.Rollout{}, err
	}
	doc, err := a.awaitRollout(r.Context(), r.PathValue("id"), time.Duration(millis)*time.Millisecond)
	return http.StatusOK, doc, err
}

// awaitRollout waits until a rollout has finished and its hosts have switched, and returns it. If the
// wait times out, it returns the rollout in its current state.
func (a API) awaitRollout(ctx context.Context, id string, wait time.Duration) (model.Rollout, error) {
	reported, unsubscribe := a.Reports.Subscribe()
	defer unsubscribe()
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for waiting.Err() == nil {
		var open bool
		err := a.Store.Batch(ctx, func(b *pgx.Batch) {
			query.Row(b, &open, `SELECT EXISTS (SELECT FROM forge.rollouts WHERE id = $1 AND finished_at IS NULL)`, store.Text(id, 64))
		})
		if err != nil {
			return model.Rollout{}, err
		}
		if !open {
			if doc, err := a.rollout(ctx, id); err != nil || !hostsAreSwitching(doc) {
				return doc, err
			}
		}
		_ = backoff.Sleep(waiting, waitRest) // The error is ignored, because the loop's condition notices that the wait is over.
		select {
		case <-reported:
		case <-waiting.Done():
		}
	}
	return a.rollout(ctx, id)
}

func hostsAreSwitching(r model.Rollout) bool {
	return r.State == model.Live && !r.Undone && slices.ContainsFunc(r.Hosts, func(h model.HostStatus) bool { return !h.Current })
}
