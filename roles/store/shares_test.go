// These tests cover each role's share of the connections, and panics inside a transaction.

package store

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

func TestEachRoleGetsALimitedShareOfConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newShares(6)
		var held []func()
		takeAll := func(role fsm.Role) (n int) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			for ; n < 6; n++ {
				release, err := s.take(ctx, role)
				if err != nil {
					require.Equal(t, NotApplied, Classify(err), "waiting in vain must not cost the epoch")
					require.True(t, Retryable(err))
					break
				}
				held = append(held, release)
			}
			return n
		}
		require.Equal(t, 3, takeAll(fsm.DeploymentCoordinator))
		require.Equal(t, 1, takeAll(fsm.ReleaseCoordinator))
		require.Zero(t, takeAll(fsm.SourceCoordinator), "the last two connections are the scheduler's")
		require.Equal(t, 6, takeAll(fsm.SchedulerLeader))
		for _, release := range held {
			release()
		}
		require.Equal(t, 3, takeAll(fsm.SourceCoordinator))
	})
}

func TestPanicPropagatesOnlyAfterItsTransactionHasEnded(t *testing.T) {
	db := newDatabase(t)
	s := open(t, db)
	g := newHolder(t).fenced(t, s, 5)
	require.PanicsWithError(t, "panic: in a callback", func() {
		_ = s.Fenced(t.Context(), g, func(b *pgx.Batch) {
			// The callback must panic while the transaction is still running. The second query's large result
			// ensures that, by making PostgreSQL flush the first result early.
			b.Queue(`SELECT 1`).QueryRow(func(pgx.Row) error { panic("in a callback") })
			b.Queue(`SELECT repeat('x', 100000)`)
			b.Queue(`SELECT pg_sleep(0.2)`)
			insert("late")(b)
		})
	})
	require.Zero(t, one[int](t, db, `SELECT count(*) FROM pg_stat_activity
		WHERE datname = current_database() AND wait_event = 'PgSleep'`), "the transaction could still commit")
	require.NoError(t, s.Fenced(t.Context(), g, insert("next")), "the epoch goes on")
}

func TestPanicThatCostsTheEpochIsNotThatOfOtherWork(t *testing.T) {
	s := open(t, newDatabase(t))
	g := newHolder(t).fenced(t, s, 5)
	ctx, cancel := context.WithCancel(t.Context())
	require.PanicsWithError(t, "panic: in a callback", func() {
		_ = s.Fenced(ctx, g, func(b *pgx.Batch) {
			b.Queue(`SELECT 1`).QueryRow(func(pgx.Row) error { cancel(); panic("in a callback") })
			b.Queue(`SELECT repeat('x', 100000)`)
			b.Queue(`SELECT pg_sleep(5)`)
		})
	})
	require.ErrorContains(t, g.Check(), "in a callback", "the outcome is unknown")
	require.NotErrorAs(t, g.Check(), new(*tasks.Panic))
}
