// This file confirms that what a request has read is on the synchronous standby.
//
// If a commit's wait for the standby is cancelled, or the primary restarts, the commit becomes visible although no standby has
// it. The client is told that the outcome is unknown, and retries. The retry finds the row and writes nothing, so it does not
// wait for the standby. Acknowledging the retry would promise a row that a failover can still lose. WAL is replicated in
// order, so any later commit that does wait proves that the row has arrived.

package store

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// confirmSQL takes a row lock, which is written to the WAL, so that an otherwise read-only transaction waits for
// the standby. This lock conflicts neither with itself nor with the probe's update.
const confirmSQL = "SELECT FROM coordination.probe WHERE pg_current_xact_id_if_assigned() IS NULL FOR KEY SHARE"

// Confirmation returns a function that waits until the synchronous standby has all data that a request has read. Call Confirmation before the reads,
// and the function after them. The function returns ErrUnknown if it cannot confirm this. Without a synchronous standby, it returns nil at once.
func (s *Store) Confirmation() func(context.Context) error {
	timeline, synchronous := s.history.timeline.Load(), s.history.synchronous.Load()
	return func(ctx context.Context) error {
		// Skip the wait only if replication was asynchronous before the read and still is. The mode can change
		// in between, because a newly promoted standby may have no standby of its own.
		if !synchronous && !s.history.synchronous.Load() {
			return nil
		}
		const hint = "check PostgreSQL's standbys with forgeyard cluster doctor, and then repeat the request"
		if err := s.Batch(ctx, func(b *pgx.Batch) { b.Queue(confirmSQL) }); err != nil {
			return ErrUnknown.Because("no standby of PostgreSQL has confirmed the request, so a failover could lose it").Hinted(hint)
		}
		if timeline != 0 && timeline != s.history.timeline.Load() {
			return ErrUnknown.Because("PostgreSQL failed over during the request").Hinted(hint)
		}
		return nil
	}
}

// confirming wraps the callback "fill", so that its batch of statements waits for the synchronous standby even if it changes no row.
func (s *Store) confirming(fill func(*pgx.Batch)) func(*pgx.Batch) {
	return func(b *pgx.Batch) {
		fill(b)
		if s.history.synchronous.Load() && anyWrites(b.QueuedQueries) {
			b.Queue(confirmSQL)
		}
	}
}
