// This file gives a loop one worker for each environment, so that one environment's failure affects no other. Failures
// are stored for `env status`.

package coordinator

import (
	"context"
	"maps"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/store"
)

const (
	// maxPause is the longest delay before a failed worker is retried. The coordinator must renew a rollout's token regularly, or the
	// hosts revert the rollout. maxPause is shorter than renewEvery, so that the token is renewed in time after a database outage.
	maxPause = 4 * time.Second
	// stalledAfter is how long a worker may run before it counts as stalled. Its few transactions need far less.
	stalledAfter = time.Minute
	// maxFailure limits the stored text of an error, in bytes.
	maxFailure = 500
)

// key identifies a worker of the coordinator. If only the environment field is set, it is that environment's main worker.
// If both fields are set, it does a separate job for that environment. If only job is set, the job covers all environments.
type key struct{ environment, job string }

func (k key) String() string { return strings.Trim(k.environment+":"+k.job, ":") }

type workers struct {
	*loop.Pool[key]
	loop   string
	store  *store.Store
	stored map[key]string // stored caches the workers' failures from the table forge.environment_failures. It is nil if the table's contents are unknown.
}

func newWorkers(name string, db *store.Store, pool *loop.Pool[key]) *workers {
	pool.MaxBackoff, pool.Patience = maxPause, stalledAfter
	return &workers{Pool: pool, loop: name, store: db}
}

// failUnreadable reports each environment whose database rows could not be decoded. It does so by
// starting a worker that fails with the decoding error.
func (w *workers) failUnreadable(ctx context.Context, s record.Snapshot) {
	for name, err := range s.Unreadable {
		w.Start(ctx, key{environment: name}, func(_, _ context.Context) error { return err })
	}
}

// storeFailures updates the loop's rows of forge.environment_failures, if the failures have changed.
func (w *workers) storeFailures(ctx context.Context, g cluster.RoleGuard) {
	w.Plan(ctx, key{job: "failures"}, false, func() loop.Work {
		failures := map[key]string{}
		for k, err := range w.Failures() {
			if k.environment != "" {
				failures[k] = store.Text(err.Error(), maxFailure)
			}
		}
		if w.stored != nil && maps.Equal(failures, w.stored) {
			return nil
		}
		return func(ctx, _ context.Context) error {
			err := w.store.Fenced(ctx, g, func(b *pgx.Batch) {
				b.Queue(`DELETE FROM forge.environment_failures WHERE loop = $1`, w.loop)
				for k, text := range failures {
					b.Queue(`INSERT INTO forge.environment_failures VALUES ($1, $2, $3, $4, $5)`, k.environment, w.loop, k.job, text, int64(g.Epoch()))
				}
			})
			if err == nil {
				w.stored = failures
			}
			return err
		}
	})
}
