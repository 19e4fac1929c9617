// This file tests the receiver while the bucket, the server or the receiver itself fails.

package pglog

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

const keptSQL = "SELECT count(*) FROM pg_replication_slots"

// orderInVain commits an order whose upload fails.
func (s *site) orderInVain() time.Time {
	failed := s.store.failed.Load()
	at := s.order()
	s.await("an upload fails", func() bool { return s.store.failed.Load() > failed })
	return at
}

func TestCommitIsStoredWithoutBeingAskedFor(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		before := time.Now()
		s.order()
		var position Position
		require.NoError(t, position.Scan(s.value("pg_current_wal_flush_lsn()")))
		s.await("the order is safe", func() bool {
			status := s.receiver.Status()
			return status.Stored >= position && status.SafeUntil.After(before)
		})
		require.NoError(t, s.pg.Kill())
		s.requireRestores(Target{}, 1)
	})
}

func TestServerKeepsWhatTheBucketHasNotTaken(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.store.set(refuses)
		away := s.orderInVain()
		s.recycle()
		s.orderInVain()
		s.orderInVain()
		s.cancel()
		require.False(t, s.receiver.Status().Current)
		require.False(t, s.receiver.Status().SafeUntil.After(away))
		s.recycle()

		s.store.set(works)
		s.receive()
		s.requireRestores(s.flush(), 3)
		s.requireRestores(Target{Time: away}, 1)
	})
}

func TestLogBeginsAgainOnceTheDiskCannotKeepIt(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.store.set(hangs)
		s.free.Store(0)
		lost := s.orderInVain()
		for range SmallLog/s.history.SegmentSize + 1 {
			s.recycle()
		}
		require.ErrorIs(t, <-s.ended, ErrBroken)
		require.NoError(t, s.server().DropSlots(t.Context()))
		require.Equal(t, "0", s.value(keptSQL))

		s.store.set(works)
		s.order()
		s.begin()
		s.order()
		s.requireRestores(s.flush(), 3)
		spans, err := survey(t, s.store, s.bases)
		require.NoError(t, err)
		require.Len(t, spans, 2)
		require.WithinRange(t, lost, spans[0].To, spans[1].From)
	})
}

func TestShutdownStoresTheRestOrGoesOnWithoutTheBucket(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		stop := func() {
			require.NoError(t, s.pg.Stop(t.Context()))
			s.await("the stream ends", func() bool { return s.receiver.Status().Problem != "" })
		}
		s.order()
		stop()
		if s.receiver.Status().Closed { // On a slow machine, the receiver hangs up during its last upload.
			s.requireRestores(Target{}, 1)
		}

		s.start()
		s.flush()
		s.store.set(hangs)
		s.orderInVain()
		require.NoError(t, s.pg.Stop(t.Context()))
		require.False(t, s.receiver.Status().Closed)
		s.store.set(works)
		s.start()
		s.requireRestores(s.flush(), 2)
	})
}

func TestReceiverIsNeverASynchronousStandby(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		require.NoError(t, s.pg.Configure(t.Context(), "synchronous_standby_names", "*"))
		s.await("the setting applies",
			func() bool { return s.value("current_setting('synchronous_standby_names')") == "*" })
		s.order()
		s.flush()
		s.await("the server has a confirmation",
			func() bool {
				return s.value("SELECT bool_or(write_lsn IS NOT NULL) FROM pg_stat_replication") == "true"
			})
		require.Equal(t, "async", s.value("SELECT string_agg(sync_state, '') FROM pg_stat_replication"))
	})
}

func TestSlotFollowsTheBucket(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.recycle()
		stored := s.history.segmentOf(s.flush().Position)
		kept := fmt.Sprintf("SELECT restart_lsn >= '%s' FROM pg_replication_slots", stored)
		s.await("the server may delete what is stored", func() bool { s.flush(); return s.value(kept) == "true" })
	})
}

func TestRestoredServerWritesAHistoryOfItsOwn(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.order()
		rehearsal, _ := s.restore(s.flush())
		rehearsal.history = s.history
		rehearsal.receive()
		require.ErrorIs(t, <-rehearsal.ended, ErrBroken)
		rehearsal.begin()
		rehearsal.exec("DELETE FROM orders")
		s.order()

		rehearsal.requireRestores(rehearsal.flush(), 0)
		s.requireRestores(s.flush(), 2)
	})
}

func TestServerWhoseDiskWentBackDoesNotContinueTheLog(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		require.NoError(t, s.pg.Stop(t.Context()))
		disk := filepath.Join(t.TempDir(), "disk.tar")
		require.NoError(t, s.archive(disk))
		s.start()
		s.order()
		end := s.flush()
		s.cancel()

		for _, rows := range []int{0, 10000} { // Its log ends before the stored one, or after it.
			returned := s.extract(disk)
			returned.history = s.history
			returned.start()
			returned.exec(fmt.Sprintf("INSERT INTO orders SELECT generate_series(1, %d)", rows))
			returned.receive()
			require.ErrorIs(t, <-returned.ended, ErrBroken)
		}
		s.requireRestores(end, 1)
	})
}

func TestRestoredRowsAreThoseCommittedByThenWhateverFails(t *testing.T) {
	sample.Long(t)
	for seed := range sample.Count(2, 20) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			onEachServer(t, func(t *testing.T, s *site) {
				random := rand.New(rand.NewPCG(uint64(seed), 0))
				faults := []func(){
					func() { s.cancel(); s.receive() },
					func() { require.NoError(t, s.pg.Kill()); s.start() },
					func() { s.store.set(fault(random.IntN(4))) },
					func() { s.store.set(losesItsAnswer); s.orderInVain() },
					func() { s.store.set(works); s.takeBase() },
					func() { s.store.set(works); s.flush() },
					s.recycle,
				}
				moments := map[int]time.Time{}
				for _, i := range append(random.Perm(len(faults)), random.Perm(len(faults))...) {
					at := s.order()
					moments[s.orders] = at
					faults[i]()
				}
				s.store.set(works)
				s.flush()
				for _, n := range random.Perm(s.orders)[:4] {
					if at, found := moments[n]; found {
						s.requireRestores(Target{Time: at}, n)
					}
				}
				s.requireRestores(Target{}, s.orders)
			})
		})
	}
}
