// This file tests faults that are known from production use of similar systems.

package scheduler

import (
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// Another session holds an old MVCC snapshot, so the rows of finished jobs cannot be vacuumed. Leasing
// must not slow down, because its statements do not read those rows.
func TestLongRunningTransactionDoesNotSlowLeasing(t *testing.T) {
	t.Run("old snapshot", func(t *testing.T) {
		p := newPlane(t, Config{})
		g := p.lead()
		p.agent("a", 64)
		old, err := pgx.Connect(t.Context(), p.database.Super)
		require.NoError(t, err)
		defer old.Close(t.Context())
		_, err = old.Exec(t.Context(), `BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM forge.jobs`)
		require.NoError(t, err)
		const rounds, each = 30, 40
		took := make([]time.Duration, 0, rounds)
		for range rounds {
			p.submit(each, nil)
			for leased := 0; leased < each; {
				begin := time.Now()
				leased += p.batch(g)
				took = append(took, time.Since(begin))
				require.Less(t, len(took), 4*rounds, "batches that lease nothing")
			}
			p.completeAll()
		}
		var seen int
		require.NoError(t, old.QueryRow(t.Context(), `SELECT count(*) FROM forge.jobs`).Scan(&seen))
		require.Zero(t, seen, "the snapshot is as old as the first round")
		// A busy machine slows some batches, so compare the fastest of the first ten with the fastest of the last ten.
		require.Less(t, slices.Min(took[len(took)-10:]), 20*slices.Min(took[:10]))
	})
}
