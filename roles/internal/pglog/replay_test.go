// This file tests that a replay has exactly the commits of its target, and that it fails rather than stop early.

package pglog

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestAnyMomentHasExactlyItsCommits(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *site) {
		beforeAll := time.Now()
		s.order()
		s.exec("CREATE TABLE ballast AS SELECT repeat(md5(n::text), 40) FROM generate_series(1, 15000) n")
		before := s.order()
		point := s.flush()
		s.exec("BEGIN", "INSERT INTO orders VALUES (3)", "ROLLBACK")
		third := s.order()
		s.exec("DELETE FROM orders")
		s.flush()

		s.requireRestores(Target{Time: beforeAll}, 0)
		require.WithinRange(t, s.requireRestores(Target{Time: third}, 3).LastCommit, before, third)
		s.requireRestores(point, 2)

		_, err := s.choose(Target{Time: beforeAll.Add(-time.Hour)})
		require.ErrorContains(t, err, "no base backup precedes that moment; these moments can be restored: ")
	})
}

func TestMomentAfterTheLastCommitIsRefusedOnlyIfTheLogEndsBefore(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.order()
		s.flush()
		s.cancel()
		idle := time.Now()
		s.receive() // Its first piece is empty, as is that of each idle minute.
		s.requireRestores(Target{Time: idle}, 1)

		_, err := s.choose(Target{Time: time.Now().Add(time.Hour)})
		require.ErrorContains(t, err, "the stored WAL ends at ")
	})
}

func TestMomentBeforeADroppedDatabaseHasItsFiles(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.exec("CREATE DATABASE shop")
		before := s.order()
		s.exec("DROP DATABASE shop")
		s.flush()
		restored, _ := s.restore(Target{Time: before})
		shop := restored.server()
		shop.Config.Database = "shop"
		_, err := shop.Mark(t.Context(), "")
		require.NoError(t, err)
	})
}

func TestMissingPieceIsNamedWithTheMomentsThatRemain(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		first := s.order()
		s.flush()
		s.order()
		lost := s.flush()
		third := s.order()
		s.flush()
		s.takeBase()
		fourth := s.order()
		s.flush()
		require.NoError(t, s.store.Delete(t.Context(), []string{s.pathOf(lost.Position)}))

		_, err := s.choose(Target{Time: third})
		var refusal restorepoint.Unreachable
		require.ErrorAs(t, err, &refusal)
		require.Contains(t, refusal.Cause, "the bucket lacks the changes from ")
		require.Len(t, refusal.Periods, 2)
		require.WithinRange(t, refusal.Periods[0].To, first, third)
		s.requireRestores(Target{Time: first}, 1)
		s.requireRestores(Target{Time: fourth}, 4)

		s.bases = s.bases[1:]
		end, err := s.choose(Target{})
		require.NoError(t, err)
		require.ErrorContains(t, end.source.Loss, "the bucket lacks the changes from ")
		require.Less(t, Position(end.source.Stop.Until), lost.Position)
	})
}

func TestDamagedPieceNamesTheLastSoundTarget(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.order()
		s.flush()
		s.order()
		name := s.pathOf(s.flush().Position)
		content, err := s.store.Get(t.Context(), name)
		require.NoError(t, err)
		require.NotContains(t, string(content), notePrefix, "a piece is encrypted")
		content[len(content)-1] ^= 1
		require.NoError(t, s.store.Put(t.Context(), name, content))

		p, err := s.choose(Target{})
		require.NoError(t, err)
		_, _, err = s.replay(p)
		require.ErrorAs(t, err, new(Damage))
		p.catalogue.NoteFailure(p.source, err)
		sound, err := chooseFrom(t, p.catalogue, Target{})
		require.NoError(t, err)
		require.ErrorIs(t, sound.source.Loss, ErrDamaged)
		restored, _, err := s.replay(sound)
		require.NoError(t, err)
		restored.start()
		// The second order may have had a piece before the damaged one.
		require.Contains(t, []string{"1", "2"}, restored.value("SELECT count(*) FROM public.orders"))
	})
}

func TestReplayThatEndsBeforeTheLastCommitFails(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.order()
		s.exec("CREATE TABLE marked AS SELECT 'a text that will be damaged'")
		s.order()
		p, err := s.choose(s.flush())
		require.NoError(t, err)
		isDamaged := false
		for _, piece := range p.parts { // Only PostgreSQL reads the checksum of a record.
			content, err := piece.shelf.get(t.Context(), s.history.Key, pieces, piece.object)
			require.NoError(t, err)
			if i := bytes.Index(content, []byte("will be damaged")); i >= 0 {
				content[i], isDamaged = 'W', true
				require.NoError(t, piece.shelf.put(t.Context(), s.history.Key, pieces, piece.object, content))
			}
		}
		require.True(t, isDamaged)
		_, _, err = s.replay(p)
		require.ErrorAs(t, err, new(Unreplayable))
		require.ErrorContains(t, err, "the replay has ended at ")
	})
}

func TestReplayNeedsNoSettingOfTheOriginal(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		data := filepath.Join(s.dir, "data")
		for _, setting := range []string{
			"shared_preload_libraries = 'missing', 'plpgsql'", "recovery_min_apply_delay = '1h'", "hot_standby = on",
			"recovery_target_name = 'never'", "shared_buffers = '1TB'", "default_transaction_read_only = on",
		} {
			s.exec("ALTER SYSTEM SET " + setting)
		}
		require.NoError(t, os.WriteFile(data+"/pg_hba.conf", []byte("local all all reject\n"), 0o600))
		require.NoError(t, os.WriteFile(data+"/postgresql.conf", []byte("include 'absent.conf'\n"), 0o600))
		s.takeBase()
		s.order()
		p, err := s.choose(s.flush())
		require.NoError(t, err)

		restored := s.extract(p.Base.ID)
		r := restored.replayer(s.history)
		r.Needs.Libraries = "missing, plpgsql"
		require.NoError(t, p.Replay(t.Context(), r, func(ctx context.Context, _ Replay) error {
			found, err := r.Server.column(ctx, `SELECT current_setting('shared_preload_libraries')
				UNION ALL SELECT count(*)::text FROM public.orders`)
			require.Equal(t, []string{"plpgsql", "1"}, found)
			return err
		}))
		settings, err := os.ReadFile(restored.dir + "/data/postgresql.auto.conf")
		require.NoError(t, err)
		require.Contains(t, string(settings), "1TB", "the restore decides which settings stay")
		require.NoDirExists(t, restored.dir+"/data/pg_wal/forgeyard-replay")
	})
}

func TestReplayEndsPreparedTransactionsAndSubscriptions(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.exec("ALTER SYSTEM SET max_prepared_transactions = 10")
		require.NoError(t, s.pg.Kill())
		s.start()
		s.order()
		s.exec("BEGIN", "LOCK orders", "DELETE FROM orders", "PREPARE TRANSACTION 'order''s 7'")
		s.exec("CREATE SUBSCRIPTION feed CONNECTION 'host=/nonexistent' PUBLICATION all_rows WITH (connect = false)",
			"ALTER SUBSCRIPTION feed ENABLE")
		restored, replay := s.restore(s.flush())
		restored.requireOrders(1)
		require.Equal(t, "false", restored.value("SELECT subenabled FROM pg_subscription"))
		warnings := replay.Warnings("postgres")
		require.Len(t, warnings, 2)
		require.Contains(t, warnings[0], `rolled back: "order's 7" in postgres`)
		require.Contains(t, warnings[1], `"feed" in postgres`)
		require.Empty(t, replay.Warnings("another"))
	})
}

func TestReplayCreatesTheFolderOfANewTablespace(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		folder := filepath.Join(s.dir, "data", "a folder", "for rows")
		s.exec("COPY (SELECT) TO PROGRAM 'mkdir -p \""+folder+"\"'", "CREATE TABLESPACE fast LOCATION '"+folder+"'",
			"ALTER TABLE orders SET TABLESPACE fast")
		s.order()
		all, err := s.server().Tablespaces(t.Context())
		require.NoError(t, err)
		require.Equal(t, []Tablespace{{"fast", folder, true}}, all)
		end := s.flush()
		require.NoError(t, errors.Join(s.pg.Kill(), os.RemoveAll(filepath.Dir(folder))))
		s.requireRestores(end, 1)

		p, err := s.choose(end)
		require.NoError(t, err)
		s.shared = true
		_, _, err = s.replay(p)
		require.ErrorContains(t, err, "the WAL creates a tablespace", "a daemon writes only into its scratch folder")
	})
}

func TestNotesAndUnloggedTablesAreReported(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.exec("CREATE UNLOGGED TABLE sessions AS SELECT 1")
		tables, err := s.server().Unlogged(t.Context())
		require.NoError(t, err)
		require.Equal(t, []string{"postgres.public.sessions"}, tables)
		s.await("the receiver reports the table", func() bool { return len(s.receiver.Status().Unlogged) == 1 })
		_, err = s.server().Mark(t.Context(), "shop:2")
		require.NoError(t, err)

		restored, replay := s.restore(s.flush())
		require.Equal(t, []string{"shop:2"}, replay.Notes)
		require.Equal(t, "0", restored.value("SELECT count(*) FROM public.sessions"))
	})
}

func TestBaseOfAnotherMajorVersionIsNotReplayed(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "PG_VERSION"), []byte("12\n"), 0o600))
	var exit *exec.ExitError
	require.ErrorAs(t, exec.Command("/bin/sh", "-ec", replayScript, "replay", dir).Run(), &exit)
	require.Equal(t, ExitOtherVersion, exit.ExitCode())
}

func TestCollationSurvivesAReplayAndTellsDatabasesApart(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		collationOf := func(s *site, database string) Collation {
			server := s.server()
			server.Config.Database = database
			c, err := server.Collation(t.Context())
			require.NoError(t, err)
			return c
		}
		original := collationOf(s, "postgres")
		s.exec("CREATE DATABASE words TEMPLATE template0 ENCODING UTF8 LOCALE_PROVIDER icu ICU_LOCALE 'en'",
			"CREATE DATABASE latin TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'")
		restored, _ := s.restore(s.flush())
		require.Equal(t, original, collationOf(restored, "postgres"))
		require.NotEqual(t, original, collationOf(restored, "words"))
		require.NotEmpty(t, collationOf(restored, "latin"))
	})
}

func TestReplayDeletesOnlyTheSegmentsThatItNoLongerNeeds(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.exec("ALTER SYSTEM SET max_prepared_transactions = 10")
		require.NoError(t, s.pg.Kill())
		s.start()
		for _, statement := range []string{"SELECT", "PREPARE TRANSACTION 'late'"} {
			s.exec("BEGIN", "INSERT INTO orders SELECT 0 WHERE false", statement)
			for range 5 {
				s.order()
				s.exec("SELECT pg_switch_wal()")
			}
		}
		p, err := s.choose(s.flush())
		require.NoError(t, err)
		restored := s.extract(p.Base.ID)
		r := restored.replayer(s.history)
		run, orders := r.Run, new(bytes.Buffer)
		r.Run = func(ctx context.Context, argv []string, input io.Reader, output, errs io.Writer) error {
			return run(ctx, argv, io.TeeReader(input, orders), output, errs)
		}
		require.NoError(t, p.Replay(t.Context(), r, func(_ context.Context, replay Replay) error {
			require.Len(t, replay.Warnings(""), 1)
			return nil
		}))
		require.True(t, bytes.Contains(orders.Bytes(), []byte("drop 0000")))
		restored.start()
		restored.requireOrders(10)
	})
}
