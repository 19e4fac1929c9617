// This file tests that the log of a shared server outlasts its failovers.

package pglog

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const createSharedSQL = "SELECT pg_create_physical_replication_slot('" + SharedSlot + "', true)"

// newSharedSite returns a site whose log begins as Patroni's does.
func newSharedSite(t *testing.T) *site {
	t.Parallel()
	bin, err := postgres.Find()
	require.NoError(t, err)
	s := &site{t: t, bin: bin, dir: newFolder(t), store: &faultyStore{Store: newBucket(t)}, shared: true}
	s.start()
	s.exec("CREATE TABLE orders (id int)", createSharedSQL)
	s.begin()
	return s
}

// standby returns a standby of the site's server, with the slot that Patroni would give it.
func (s *site) standby() *site {
	other := &site{t: s.t, bin: s.bin, dir: newFolder(s.t)}
	pg, err := s.pg.StartStandby(s.t.Context(), other.options())
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = pg.Kill() }) // The test may have stopped it.
	other.pg = pg
	other.exec(createSharedSQL)
	return other
}

func (s *site) awaitReplayOn(standby *site) {
	end := s.value("pg_current_wal_flush_lsn()")
	require.NoError(s.t, standby.pg.Await(s.t.Context(), "postgres", "SELECT pg_last_wal_replay_lsn() >= $1", end))
}

// promote makes a standby the site's server. It starts no receiver.
func (s *site) promote(standby *site) {
	s.cancel()
	require.NoError(s.t, s.pg.Kill())
	require.NoError(s.t, standby.pg.Promote(s.t.Context()))
	s.pg, s.dir = standby.pg, standby.dir
}

func TestLogFollowsFailovers(t *testing.T) {
	sample.Long(t)
	s := newSharedSite(t)
	moments := map[int]time.Time{}
	order := func() { at := s.order(); moments[s.orders] = at }

	t.Log("the old primary has sent a commit that no standby has, so it has never acknowledged it")
	next := s.standby()
	order()
	s.awaitReplayOn(next)
	require.NoError(t, next.pg.Configure(t.Context(), "primary_conninfo", ""))
	require.NoError(t, next.pg.Await(t.Context(), "postgres", "SELECT count(*) = 0 FROM pg_stat_wal_receiver"))
	s.exec("INSERT INTO orders VALUES (-1)")
	void := s.flush()
	s.takeBase()
	s.promote(next)
	s.receive()
	order()
	s.flush()

	t.Log("the receiver is behind at the next two failovers")
	for range 2 {
		next = s.standby()
		s.flush()
		s.cancel()
		order()
		s.exec("SELECT pg_switch_wal()")
		order()
		s.awaitReplayOn(next)
		s.promote(next)
		s.receive()
	}
	order()
	s.flush()
	s.takeBase()
	order()
	s.flush()

	for n, at := range moments {
		s.requireRestores(Target{Time: at}, n)
	}
	s.requireRestores(Target{}, s.orders)
	all, err := shelf{store: s.store, history: s.history.ID}.list(t.Context(), pieces, void.Position, nil)
	require.NoError(t, err)
	isVoid := func(o object) bool { return o.timeline == firstTimeline }
	require.True(t, slices.ContainsFunc(all, isVoid), "the bucket has the commit that was never acknowledged")
	spans, err := survey(t, s.store, s.bases)
	require.NoError(t, err)
	require.Len(t, spans, 1)
}

func TestReplacedReceiverOverwritesNothing(t *testing.T) {
	sample.Long(t)
	s := newSharedSite(t)
	s.store.set(hangs)
	first := s.orderInVain()
	frozen := s.store
	s.store = &faultyStore{Store: frozen.Store}
	s.receive()
	s.order()
	s.flush()
	// A full piece has no time in its name, so both receivers may store it, each with another ciphertext.
	logOf := func(o object) []byte {
		content, err := shelf{store: s.store, history: s.history.ID}.get(t.Context(), s.history.Key, pieces, o)
		require.NoError(t, err)
		return content
	}
	before := map[object][]byte{}
	for _, o := range s.stored() {
		if o.size() > 0 {
			before[o] = logOf(o)
		}
	}

	frozen.set(works)
	s.order()
	s.flush()
	s.await("both receivers stream", func() bool { return s.value("SELECT count(*) FROM pg_stat_replication") == "2" })
	require.NotEmpty(t, before)
	for o, content := range before {
		require.Equal(t, content, logOf(o), o.name())
	}
	s.requireRestores(Target{Time: first}, 1)
	s.requireRestores(s.flush(), 3)
}

func TestFormerPrimaryDoesNotContinueTheLog(t *testing.T) {
	sample.Long(t)
	s := newSharedSite(t)
	next, former := s.standby(), &site{t: t, bin: s.bin, dir: s.dir, store: s.store, history: s.history, shared: true}
	s.flush() // A standby has no log from before its start, so the bucket needs that before the failover.
	s.order()
	s.awaitReplayOn(next)
	s.promote(next)
	s.receive()
	s.order()
	end := s.flush()

	former.start()
	former.exec("INSERT INTO orders SELECT generate_series(1, 10000)")
	former.receive()
	require.ErrorIs(t, <-former.ended, ErrBroken)
	s.requireRestores(end, 2)
}

func TestLineageGivesEachPositionOneTimeline(t *testing.T) {
	l, err := parseLineage(5, "1\t0/100\tno target\n\n# a comment\n2\t0/200\tno target\n4\t0/200\tno target\n")
	require.NoError(t, err)
	for p, timeline := range map[Position]int32{0xFF: 1, 0x100: 2, 0x1FF: 2, 0x200: 5, everything: 5} {
		require.Equal(t, timeline, l.at(p).timeline, p)
	}
	for timeline, end := range map[int32]Position{1: 0x100, 2: 0x200, 4: 0x200, 5: everything} {
		require.Equal(t, end, l.endOf(timeline), timeline)
	}
	_, err = parseLineage(2, "one two three")
	require.Error(t, err)
}
