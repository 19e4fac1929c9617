// This file tests a shipper with a real server: when it takes base backups, and which store it uses.

package pglog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// shippedSite is a site whose receiver has been replaced by a shipper. It also stands in for restic.
type shippedSite struct {
	*site
	restic.Repository
	shipper *Shipper
	keys    atomic.Pointer[faultyStore] // what a daemon would answer, or nil while that is down
	saved   atomic.Pointer[State]
	starts  int
}

func onEachShipper(t *testing.T, test func(*testing.T, *shippedSite)) {
	onEachServer(t, func(t *testing.T, plain *site) {
		plain.cancel()
		s := &shippedSite{site: plain}
		s.bases = nil
		s.keys.Store(s.store)
		s.startShipper(State{})
		require.NoError(t, s.ship())
		test(t, s)
	})
}

func (s *shippedSite) startShipper(state State) {
	s.shipper = &Shipper{
		Changed: func() {}, Released: func() {}, Logger: slog.New(slog.DiscardHandler),
		Free: func() (int64, error) { return 1 << 40, nil },
		Save: func(state State) error { s.saved.Store(&state); return nil },
		Open: func(context.Context) (Store, error) {
			if store := s.keys.Load(); store != nil {
				return store, nil
			}
			return nil, errors.New("no daemon answers")
		},
	}
	s.t.Cleanup(s.shipper.Close)
	s.shipper.Resume(state)
	s.serve()
}

// serve reports a new run of the server, which restarts the receivers.
func (s *shippedSite) serve() {
	s.starts++
	s.shipper.Serve(&Source{ID: fmt.Sprint(s.starts), Server: s.server()})
}

func (s *shippedSite) List(context.Context) (restic.Listing, error) { return listingOf(s.bases), nil }

// ship takes a base backup into the site's store.
func (s *shippedSite) ship() error {
	copyServer := func(ctx context.Context, j *Shipment) (snapshot restic.Snapshot, end Position, err error) {
		s.history = j.History()
		base := Base{ID: filepath.Join(s.t.TempDir(), "base.tar"), History: s.history.ID}
		end, err = j.Server().TakeBase(ctx, s.store, s.history, func(f Files) error {
			base.Start, snapshot.Base = f.Start, f.Tag(s.history)
			s.bases = slices.Insert(s.bases, 0, base)
			return s.archive(base.ID, Exclusions()...)
		})
		return snapshot, end, err
	}
	_, err := s.shipper.TakeBase(s.t.Context(), BaseJob{Repository: s, Store: s.store, Copy: copyServer})
	return err
}

func (s *shippedSite) flush() Target {
	shipment, err := s.shipper.Running()
	require.NoError(s.t, err)
	s.receiver = shipment.receiver
	return s.site.flush()
}

func (s *shippedSite) isBaseDue() bool {
	isDue, _ := s.shipper.IsBaseDue(BaseEvery)
	return isDue
}

// offered returns the periods that the status has after a listing.
func (s *shippedSite) offered() []restorepoint.Period {
	periods, err := s.shipper.Survey(s.t.Context(), listingOf(s.bases), s.store, restorepoint.Origin{Fleet: "ours"})
	require.NoError(s.t, err)
	return restorepoint.Without(periods, s.shipper.Progress().Gaps)
}

func TestBaseBackupIgnoresTheSettingsOfTheApplication(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		digest, err := s.server().SettingsDigest(t.Context())
		require.NoError(t, err)
		for _, setting := range []string{
			"datestyle = 'SQL, DMY'", "timezone = 'Asia/Kolkata'", "default_transaction_isolation = serializable",
		} {
			s.exec("ALTER DATABASE postgres SET "+setting, "ALTER SYSTEM SET "+setting)
		}
		s.takeBase()
		at := s.order()
		s.order()
		s.flush()
		s.requireRestores(Target{Time: at}, 1)
		changed, err := s.server().SettingsDigest(t.Context())
		require.NoError(t, err)
		require.NotEqual(t, digest, changed, "the change calls for a drill")
	})
}

func TestNothingIsCopiedOrAwaitedWhileTheStreamIsRefused(t *testing.T) {
	sample.Long(t)
	onEachShipper(t, func(t *testing.T, s *shippedSite) {
		require.NoError(t, os.WriteFile(s.dir+"/data/pg_hba.conf", []byte("local all all trust\n"), 0o600))
		s.exec("SELECT pg_reload_conf()")
		s.await("the rules apply", func() bool { return s.server().checkStream(t.Context()) != nil })
		s.serve()
		require.ErrorContains(t, s.ship(), "local replication all")
		require.Len(t, s.bases, 1)
		require.ErrorContains(t, s.shipper.Last().Await(t.Context(), everything), "pg_hba.conf")
	})
}

func TestOnlyWALThatWasWrittenCallsForABaseBackup(t *testing.T) {
	sample.Long(t)
	onEachShipper(t, func(t *testing.T, s *shippedSite) {
		for range SmallLog/s.history.SegmentSize + 1 {
			s.recycle()
		}
		s.flush()
		require.False(t, s.isBaseDue(), "the segments are nearly empty")

		s.exec(fmt.Sprintf("SELECT pg_logical_emit_message(true, 'x', repeat('a', %d))", SmallLog))
		s.flush()
		require.True(t, s.isBaseDue())
		s.shipper.Close()
		s.startShipper(*s.saved.Load())
		require.True(t, s.isBaseDue(), "the count outlasts the shipper")
		require.NoError(t, s.ship())
		require.False(t, s.isBaseDue())
	})
}

func TestGapLeavesTheStatusUntilABaseBackupEndsIt(t *testing.T) {
	sample.Long(t)
	for name, harm := range map[string]func(context.Context, Store, string) error{
		"missing": func(ctx context.Context, s Store, piece string) error { return s.Delete(ctx, []string{piece}) },
		"damaged": func(ctx context.Context, s Store, piece string) error { return s.Put(ctx, piece, []byte("other")) },
	} {
		t.Run(name, func(t *testing.T) {
			onEachShipper(t, func(t *testing.T, s *shippedSite) {
				require.NoError(t, s.ship())
				s.flush()
				require.Len(t, s.offered(), 1, "a second base is no gap")
				require.Empty(t, s.shipper.Progress().Gaps)
				s.order()
				require.NoError(t, harm(t.Context(), s.store, s.pathOf(s.flush().Position)))
				lost := s.order()

				target := s.flush()
				own := restorepoint.Expectation{Recorded: restorepoint.Origin{Fleet: "ours"}}
				catalogue, err := ReadCatalogue(t.Context(), listingOf(s.bases), s.store, own, target.wanted())
				require.NoError(t, err)
				if p, err := chooseFrom(t, catalogue, target); err == nil {
					_, _, err = s.replay(p)
					catalogue.NoteFailure(p.source, err)
				}
				s.shipper.NoteGaps(catalogue.Gaps())
				require.False(t, s.shipper.Progress().Current)
				require.Less(t, s.shipper.Progress().SafeUntil, lost)
				require.True(t, s.isBaseDue())

				require.NoError(t, s.ship())
				later := s.order()
				s.flush()
				periods := s.offered()
				require.Len(t, periods, 2)
				require.WithinRange(t, lost, periods[0].To, periods[1].From)
				require.False(t, s.isBaseDue())
				s.await("the status is green", func() bool { return s.shipper.Progress().Current })
				s.requireRestores(Target{Time: later}, 3)
			})
		})
	}
}

func TestStreamReconnectsWhileNoDaemonAnswers(t *testing.T) {
	sample.Long(t)
	onEachShipper(t, func(t *testing.T, s *shippedSite) {
		s.keys.Store(nil)
		s.store.set(refuses)
		s.orderInVain()
		s.store.set(works)
		s.flush()
		s.serve()
		s.order()
		s.requireRestores(s.flush(), 2)
	})
}

func TestFormerStoreGetsTheWALUntilTheNewOneHasABaseBackup(t *testing.T) {
	sample.Long(t)
	onEachShipper(t, func(t *testing.T, s *shippedSite) {
		former := &site{t: t, bin: s.bin, store: s.store, history: s.history, bases: s.bases}
		s.store, s.bases = &faultyStore{Store: newBucket(t)}, nil
		s.keys.Store(s.store)
		s.store.set(refuses)
		s.shipper.ChangeStore()
		require.Error(t, s.ship())
		s.serve()
		s.order()
		end, err := s.server().Mark(t.Context(), "")
		require.NoError(t, err)
		s.await("the former store has the order", func() bool {
			return slices.ContainsFunc(former.stored(), func(o object) bool { return o.end >= end })
		})
		former.requireRestores(Target{}, 1)

		s.store.set(works)
		s.bases = nil
		require.NoError(t, s.ship())
		s.serve() // The review of the slots would otherwise take a minute.
		s.await("the former slot is dropped", func() bool { return s.value(keptSQL) == "1" })
		s.order()
		s.requireRestores(s.flush(), 2)
	})
}

func TestSlotOfAQuietServerDoesNotCountAsIdle(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		if s.value("current_setting('server_version_num')::int >= 180000") != "true" {
			t.Skip("idle_replication_slot_timeout needs version 18")
		}
		s.cancel()
		require.NoError(t, s.pg.Configure(t.Context(), "idle_replication_slot_timeout", "10s"))
		s.receive()
		s.flush()
		s.exec("SELECT pg_sleep(2)", "SELECT pg_create_physical_replication_slot('unused', true)") // It is the younger.
		s.await("another slot is invalidated", func() bool {
			s.exec("SELECT pg_sleep(0.5)", "CHECKPOINT")
			return s.value("SELECT bool_or(wal_status = 'lost') FROM pg_replication_slots") == "true"
		})
		require.Equal(t, "unused", s.value("SELECT slot_name FROM pg_replication_slots WHERE wal_status = 'lost'"))
	})
}

func TestBaseBackupOutlastsAPauseOfItsReader(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	port := free.Addr().(*net.TCPAddr).Port
	require.NoError(t, free.Close())
	pg, err := postgres.Start(t.Context(), postgres.Options{
		Dir: newFolder(t), Port: port, Extra: append(postgres.Replicable(), "tcp_user_timeout=500ms"),
	})
	require.NoError(t, err)
	defer pg.Kill()
	config, err := pgx.ParseConfig(postgres.DSN("127.0.0.1", port, postgres.Superuser, "postgres"))
	require.NoError(t, err)
	server := Server{Config: config, Shared: true}
	const ballastSQL = "CREATE TABLE public.ballast AS SELECT repeat('x', 1000) FROM generate_series(1, 20000)"
	_, err = server.column(t.Context(), ballastSQL)
	require.NoError(t, err)
	history, err := server.Begin(t.Context())
	require.NoError(t, err)
	_, err = server.StreamBase(t.Context(), newBucket(t), history, func(_ Files, archive io.Reader) error {
		time.Sleep(3 * time.Second) // The kernel measures the timeout, so the time cannot be virtual.
		_, err := io.Copy(io.Discard, archive)
		return err
	})
	require.NoError(t, err)
}
