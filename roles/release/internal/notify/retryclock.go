// This file corrects retries that were scheduled while the database's clock was ahead. Each would block all later messages to its receiver.

package notify

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
)

// retryClock is the database's clock at the loop's last step.
type retryClock struct{ last *time.Time }

// At the loop's first step there is no earlier clock reading. Then only the
// notification's own timestamp can show that the clock has gone back.
const correctRetriesSQL = `
WITH corrected AS (
  UPDATE forge.notification_deliveries d SET retry_at = NULL
   WHERE state = 'Pending' AND retry_at IS NOT NULL
     AND coalesce($1, (SELECT at FROM forge.notifications WHERE ordinal = d.notification)) > coordination.clock() + interval '1 min')
SELECT coordination.clock()`

// queueCorrection makes the retries due if the clock has gone back by more than a minute.
func (c *retryClock) queueCorrection(b *pgx.Batch) { query.Row(b, &c.last, correctRetriesSQL, c.last) }
