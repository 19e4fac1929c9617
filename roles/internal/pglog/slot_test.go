// This file tests that a slot never fills the disk, whatever keeps the receiver from logging in.

package pglog

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

const limitSQL = "current_setting('max_slot_wal_keep_size')"

// heldSession is a connection of the application that was opened before the trouble began.
type heldSession struct {
	*site
	conn *pgx.Conn
}

func (s *site) holdSession() heldSession {
	conn, err := pgx.ConnectConfig(s.t.Context(), s.server().config())
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = conn.Close(s.t.Context()) }) // The server may be gone.
	return heldSession{s, conn}
}

func (h heldSession) holds(condition string) (holds bool) {
	require.NoError(h.t, h.conn.QueryRow(h.t.Context(), "SELECT "+condition).Scan(&holds))
	return holds
}

// writeSegment finishes a WAL segment, and returns a position after it.
func (h heldSession) writeSegment() (end Position) {
	_, err := h.conn.Exec(h.t.Context(), "SELECT pg_current_xact_id(), pg_switch_wal(); CHECKPOINT")
	require.NoError(h.t, err)
	require.NoError(h.t, h.conn.QueryRow(h.t.Context(), "SELECT pg_current_wal_flush_lsn()::text").Scan(&end))
	return end
}

// holdAllConnections leaks connections until the server refuses even a superuser.
func (s *site) holdAllConnections() {
	s.await("all connections are in use", func() bool {
		for {
			conn, err := pgx.ConnectConfig(s.t.Context(), s.server().config())
			if err != nil {
				refusal := new(pgconn.PgError)
				require.ErrorAs(s.t, err, &refusal)
				return refusal.Code == tooManyConnections
			}
			s.t.Cleanup(func() { _ = conn.Close(s.t.Context()) }) // The server may be gone.
		}
	})
}

func TestWALIsStoredAndReleasedWhileAllConnectionsAreInUse(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		application := s.holdSession()
		s.cancel()
		s.await("our sessions have ended", func() bool {
			return application.holds("count(*) = 1 FROM pg_stat_activity WHERE datid > 0 AND usesysid > 0")
		})
		s.holdAllConnections()

		s.receive()
		end := application.writeSegment()
		s.awaitStored(end)
		isReleased := fmt.Sprintf("restart_lsn >= '%s' FROM pg_replication_slots", s.history.segmentOf(end))
		s.await("the server may delete what is stored", func() bool { return application.holds(isReleased) })

		s.cancel()
		s.begin()
		s.order()
		s.requireRestores(s.flush(), 1)
	})
}

func TestServerLimitsTheSlotWhileTheReceiverCannotLogIn(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.cancel()
		s.free.Store(0)
		s.receive()
		application := s.holdSession()
		s.await("the limit applies", func() bool { return application.holds(limitSQL + " = '64MB'") })
		s.awaitStored(application.writeSegment())

		rules := filepath.Join(s.dir, "data", "pg_hba.conf")
		setRules := func(text []byte) {
			require.NoError(t, os.WriteFile(rules, text, 0o600))
			require.True(t, application.holds("pg_reload_conf()"))
		}
		original, err := os.ReadFile(rules)
		require.NoError(t, err)
		setRules(append([]byte("local all all reject\nhost all all all reject\n"), original...))
		s.await("logins are refused", func() bool { _, err := s.server().Unlogged(t.Context()); return err != nil })
		s.await("the slot is given up", func() bool {
			application.writeSegment()
			return application.holds("wal_status = 'lost' FROM pg_replication_slots")
		})
		s.await("the problem is known", func() bool { return s.receiver.Status().Slot.Cause != "" })
		require.Contains(t, s.receiver.Status().Slot.Cause, "pg_hba.conf")

		setRules(original)
		require.ErrorIs(t, <-s.ended, ErrBroken, "the WAL needs a new slot")
	})
}

func TestLimitOfTheSlotFollowsTheDiskUnlessTheUserHasSetOne(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.cancel()
		requireLimit := func(bytes int64, want string) {
			t.Helper()
			err := s.server().session(t.Context(), func(conn *pgx.Conn) error {
				return limitSlots(t.Context(), conn, bytes)
			})
			require.NoError(t, err)
			s.await("the limit is "+want, func() bool { return s.value(limitSQL) == want })
		}
		requireLimit(1<<30, "1GB")
		requireLimit(1<<30+1<<20, "1GB")
		requireLimit(40<<30, "40GB")
		require.NoError(t, s.server().DropSlots(t.Context()))
		s.await("the limit is gone", func() bool { return s.value(limitSQL) == "-1" })

		s.exec("ALTER SYSTEM SET max_slot_wal_keep_size = '100GB'", "SELECT pg_reload_conf()")
		requireLimit(1<<30, "100GB")
		requireLimit(0, "100GB")
		require.Contains(t, s.value("pg_read_file('postgresql.auto.conf')"), "'100GB'")
	})
}

func TestSlotProblemIsReportedOnlyIfItLasts(t *testing.T) {
	require.False(t, SlotProblem{}.Lasts())
	require.False(t, SlotProblem{Cause: "refused", Since: time.Now()}.Lasts())
	require.True(t, SlotProblem{Cause: "refused", Since: time.Now().Add(-slotPatience)}.Lasts())
}
