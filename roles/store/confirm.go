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

// confirmSQL makes the commit of a read-only transaction wait for the synchronous standby. It does so by taking a row lock,
// which writes to the WAL. The lock blocks neither other uses of confirmSQL nor the health probe's update of that row.
const confirmSQL = "SELECT FROM coordination.probe WHERE pg_current_xact_id_if_assigned() IS NULL FOR KEY SHARE"

// Confirmation returns a function that waits until the synchronous standby has all data that a request has read. Call Confirmation before the reads,
// and the function after them. The function returns ErrUnknown if it cannot confirm this. Without a synchronous standby, it returns nil at once.
func (s *Store) Confirmation() func(context.Context) error {
	timeline, synchronous := s.history.timeline.Load(), s.history.synchronous.Load()
	return func(ctx context.Context) error {
		// Skip waiting for a standby only if replication was asynchronous when Confirmation was called, and
		// still is. A failover can change the mode in between, because the new primary may have no standby.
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

// confirming wraps a callback that fills a batch. If the batch has write statements, the wrapper makes
// its commit wait for the synchronous standby, even if no row changes.
func (s *Store) confirming(fill func(*pgx.Batch)) func(*pgx.Batch) {
	return func(b *pgx.Batch) {
		fill(b)
		if s.history.synchronous.Load() && anyWrites(b.QueuedQueries) {
			b.Queue(confirmSQL)
		}
	}
}
