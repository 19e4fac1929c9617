// This test covers transactions that commit although the daemon never receives the reply.

package runner_test

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
)

// replyLosingDatabase is a database that commits every batch but drops some replies. For each distinct
// sequence of SQL statements, it drops the first few.
type replyLosingDatabase struct {
	gateway.Database
	each int // how many replies are lost for each distinct sequence of statements

	mu   sync.Mutex
	lost map[uint64]int
}

func (u *replyLosingDatabase) Batch(ctx context.Context, fill func(*pgx.Batch)) error {
	kind := fnv.New64a()
	err := u.Database.Batch(ctx, func(b *pgx.Batch) {
		fill(b)
		for _, q := range b.QueuedQueries {
			_, _ = fmt.Fprintln(kind, q.SQL) // Writing to a hash never fails.
		}
	})
	if err != nil {
		return err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.lost[kind.Sum64()] == u.each {
		return nil
	}
	u.lost[kind.Sum64()]++
	return errors.New("the reply of a commit was lost")
}

// The daemon loses PostgreSQL's replies to transactions that have committed. Whichever reply is lost,
// each job must run exactly once, and all of the agent's slots must become free again.
func TestJobsRunOnceWhenCommitRepliesAreLost(t *testing.T) {
	t.Parallel()
	for _, each := range []int{1, 3} {
		t.Run(fmt.Sprintf("%d of each kind", each), func(t *testing.T) {
			p := newPlane(t)
			db := &replyLosingDatabase{Database: p.store, each: each, lost: map[uint64]int{}}
			p.daemonOver("d1", db)
			g := newGate()
			a := p.agent("a", t.TempDir(), g, "d1")
			const slots = 4 // This is the fixture's number of slots for each agent.
			for round := range 3 {
				g.shut()
				var leases []string
				for range slots {
					leases = append(leases, p.lease("a", nil))
				}
				for _, l := range leases {
					require.Eventually(t, func() bool { return g.starts(l) == 1 }, soon, 5*time.Millisecond, "round %d: a lease never started", round)
				}
				g.let()
				for _, l := range leases {
					p.awaitLeaseState(l, "done")
				}
			}
			require.Len(t, entries(t, a.dir, runner.EntryStart), 3*slots)
			require.Equal(t, 3*slots, one[int](p, `SELECT count(*) FROM forge.jobs WHERE state = 'succeeded' AND attempt = 1`))
			db.mu.Lock()
			defer db.mu.Unlock()
			require.GreaterOrEqual(t, len(db.lost), 5, "kinds of batches whose reply was lost")
		})
	}
}
