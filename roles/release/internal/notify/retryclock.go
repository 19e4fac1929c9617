// This file reschedules notification retries that lie too far in the future, because the database's clock
// was ahead when they were scheduled. Such a retry would block all later notifications to its receiver.

package notify

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
)

// retryClock detects that the database's clock has gone backwards. It holds the clock's reading from the previous iteration of the delivery loop.
type retryClock struct{ last *time.Time }

// correctRetriesSQL makes pending retries due immediately if the database's clock has gone backwards. $1 is the
// previous clock reading. On the first call it is NULL, and each notification's own timestamp is used instead.
const correctRetriesSQL = `
WITH corrected AS (
  UPDATE forge.notification_deliveries d SET retry_at = NULL
   WHERE state = 'Pending' AND retry_at IS NOT NULL
     AND coalesce($1, (SELECT at FROM forge.notifications WHERE ordinal = d.notification)) > coordination.clock() + interval '1 min')
SELECT coordination.clock()`

// queueCorrection adds a statement to the batch that makes all pending retries due now, if the clock has gone back by more than a minute.
func (c *retryClock) queueCorrection(b *pgx.Batch) { query.Row(b, &c.last, correctRetriesSQL, c.last) }
