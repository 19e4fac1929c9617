// This file reads the errors that keep the coordinator from making progress on an environment.

package record

import (
	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/query"
)

const failureSQL = `
SELECT coalesce(string_agg(coalesce(nullif(job, ''), loop) || ': ' || error, '; ' ORDER BY loop, job), '')
  FROM forge.environment_failures WHERE environment = $1 AND epoch = $2`

// QueueFailure adds a query to b that reads the coordinator's latest errors for an environment into *failure, or "" if
// there are none. It ignores errors from earlier epochs.
func QueueFailure(b *pgx.Batch, failure *string, view cluster.View, environment string) {
	query.Row(b, failure, failureSQL, environment, int64(view.Role(fsm.DeploymentCoordinator).Epoch))
}
