//go:build e2e

// This file times the whole undo of 100 MB, with this build and with the previous release.

package services

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/released"
)

// undoneRows make 100 MB.
const undoneRows = 320_000

// BenchmarkSmallUndo undoes a migration of PostgreSQL, and one of SQLite.
func BenchmarkSmallUndo(b *testing.B) {
	onSizedServer(b, func(b *testing.B, s *sizedServer) {
		s.growTables(0, 1)
		psql := "psql " + tablesURL + " -Atc "
		s.sh(psql + fmt.Sprintf(`"CREATE TABLE events (id bigint PRIMARY KEY, body text); INSERT INTO events SELECT n,
			repeat(md5(n::text), 6) || md5(random()::text) || md5(random()::text) FROM generate_series(1, %d) n"`,
			undoneRows))
		s.run("env", "backup", "db/production")
		b.ReportMetric(s.timeUndo("app", "app.yaml", psql+"'SELECT c1 FROM t1'").Seconds(), "postgres-s")

		sqlite := "sqlite3 " + s.startSite("notes", "") + "/volumes/files/notes.db "
		s.sh(sqlite + fmt.Sprintf(`'PRAGMA journal_mode = WAL; CREATE TABLE events (id INTEGER PRIMARY KEY, body);
			INSERT INTO events SELECT value, printf("%%0236d", value) || hex(randomblob(32))
			FROM generate_series(1, %d)'`, undoneRows))
		s.setSite("notes", strings.Replace(s.backupField("notes", distantCron()),
			"watch: 0s", "watch: 0s, backup_first: [notes/production]", 1))
		s.run("env", "backup", "notes/production", "--init")
		service := s.write("notes.yaml", plainSite+"before: [sqlite3, files/notes.db, 'ALTER TABLE events ADD c1']")
		b.ReportMetric(s.timeUndo("notes", service, sqlite+"'SELECT c1 FROM events LIMIT 1'").Seconds(), "sqlite-s")
	})
}

// BenchmarkSmallUndoBefore is BenchmarkSmallUndo with the daemon, the keeper and the CLI of the previous release.
func BenchmarkSmallUndoBefore(b *testing.B) {
	b.Setenv("FORGEYARD_BIN", released.Binary(b))
	BenchmarkSmallUndo(b)
}

// timeUndo returns the median of three undos. The line readColumn succeeds only while the data has the migration.
func (s *sizedServer) timeUndo(project, service, readColumn string) time.Duration {
	var times []time.Duration
	for range 3 {
		s.awaitBackups()
		s.sh(shipLine(project, service))
		s.awaitBackups()
		s.sh(readColumn + "; sync")
		times = append(times, s.measure(1, "forgeyard env undo "+project+"/production --yes").wall)
		said, err := s.shell(readColumn).CombinedOutput()
		require.Error(s.t, err)
		require.Regexp(s.t, "no such column|does not exist", string(said))
	}
	s.t.Log(project, times)
	slices.Sort(times)
	return times[1]
}
