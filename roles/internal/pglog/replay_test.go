// This file tests that a replay has exactly the commits of its target, and that it fails rather than stop early.

package pglog

import (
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
		require.Contains(t, refusal.Cause, "the bucket lacks the log from ")
		require.Len(t, refusal.Periods, 2)
		require.WithinRange(t, refusal.Periods[0].To, first, third)
		s.requireRestores(Target{Time: first}, 1)
		s.requireRestores(Target{Time: fourth}, 4)

		s.bases = s.bases[1:]
		end, err := s.choose(Target{})
		require.NoError(t, err)
		require.ErrorContains(t, end.source.Loss, "the bucket lacks the log from ")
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
		_, _, err = s.unpack(p)
		require.ErrorAs(t, err, new(Damage))
		p.catalogue.NoteFailure(p.source, err)
		sound, err := chooseFrom(t, p.catalogue, Target{})
		require.NoError(t, err)
		require.ErrorIs(t, sound.source.Loss, ErrDamaged)
		restored, _, err := s.unpack(sound)
		require.NoError(t, err)
		restored.start()
		// The second order may have had a piece before the damaged one.
		require.Contains(t, []string{"1", "2"}, restored.value("SELECT count(*) FROM public.orders"))
	})
}

func TestServerRefusesToStartBeforeTheLastCommit(t *testing.T) {
	sample.Long(t)
	onEachServer(t, func(t *testing.T, s *site) {
		s.order()
		s.recycle()
		s.order()
		end := s.flush()
		p, err := s.choose(end)
		require.NoError(t, err)
		restored, _, err := s.unpack(p)
		require.NoError(t, err)
		last := s.history.segmentName(firstTimeline, end.Position)
		require.NoError(t, os.Remove(filepath.Join(restored.dir, "data/pg_wal", last)))
		require.Error(t, restored.launch())
		log, err := os.ReadFile(filepath.Join(restored.dir, "postgres.log"))
		require.NoError(t, err)
		require.Contains(t, string(log), "recovery ended before configured recovery target was reached")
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

func TestBaseOfAnotherMajorVersionIsNotUnpacked(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "PG_VERSION"), []byte("12\n"), 0o600))
	argv := UnpackCommand(dir)
	var exit *exec.ExitError
	require.ErrorAs(t, exec.Command(argv[0], argv[1:]...).Run(), &exit)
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
