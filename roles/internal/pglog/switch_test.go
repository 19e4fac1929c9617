// This file tests that the WAL of a restored server is safe before its first base backup.

package pglog

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// restoreAndContinue restores a moment, records the switch, and streams the restored server's WAL.
func (s *site) restoreAndContinue(at time.Time, number uint64) *site {
	p, err := s.choose(Target{Time: at})
	require.NoError(s.t, err)
	s.cancel()
	require.NoError(s.t, s.pg.Kill())
	restored, replay, err := s.replay(p)
	require.NoError(s.t, err)
	restored.start()
	end := restorepoint.Moment{Time: at, History: p.source.Point.Span.Stream, Position: uint64(replay.End)}
	switched := Switch{}
	restored.history, switched.Opened, err = restored.server().Continue(s.t.Context(), s.history)
	require.NoError(s.t, err)
	switched.Origin, switched.Time = restorepoint.Origin{Fleet: "ours", Number: number}, time.Now()
	switched.Source, switched.Replaced = end.ID(), s.history.ID
	switched.History, switched.Start = restored.history.ID, restored.history.Start
	require.NoError(s.t, switched.Record(s.t.Context(), s.store))
	restored.free.Store(1 << 40)
	return restored
}

func TestRestoredServerContinuesFromTheBaseThatItHasReplayed(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.recycle()
		beforeMistake := s.order()
		s.exec("DELETE FROM orders")
		s.recycle()
		discarded := s.flush()

		first := s.restoreAndContinue(beforeMistake, 11)
		first.orders = 1
		first.requireRestores(Target{}, 1) // Nothing of its own WAL is stored yet.
		first.receive()
		beforeNext := first.order()
		first.recycle()
		first.order()
		first.flush()
		first.requireRestores(Target{}, 3)

		second := first.restoreAndContinue(beforeNext, 12)
		second.orders = 2
		second.receive()
		second.order()
		second.order()
		second.flush()
		second.requireRestores(Target{}, 4)
		second.requireRestores(discarded, 0)
	})
}

func TestUnloggedTablesAreListedWithTheirSequencesWhileTheyAreEmpty(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.exec("CREATE UNLOGGED TABLE carts (id serial)", "CREATE UNLOGGED TABLE filled AS SELECT 1")
		schemas, err := s.server().EmptyUnlogged(t.Context())
		require.NoError(t, err)
		require.Len(t, schemas, 1)
		require.Equal(t, "postgres public", schemas[0].Database+" "+schemas[0].Name)
		require.ElementsMatch(t, []string{"carts", "carts_id_seq"}, schemas[0].Relations)
	})
}
