//go:build e2e

// This file tests what restored data keeps of the data that it replaces, with the real sqlite3.

package sqlite

import (
	"testing"

	"github.com/stretchr/testify/require"
)

const orders = "sqlite3 db 'CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT); CREATE TABLE notes (a)'; "

func order(number string) string { return "sqlite3 db 'INSERT INTO t VALUES (" + number + ")'; " }

// carryFor returns a job that carries a volume over into the copy that was made between two scripts.
func carryFor(t *testing.T, before, after string) Job {
	j := jobFor(t, before+"mkdir ../restored; cp -a ../volume ../restored; "+after)
	j.Paths, j.Copies, j.Known, j.Carry = []string{"volume"}, "", List{"volume/db"}, &Carry{Into: "restored"}
	return j
}

func TestRestoredDatabaseGivesNoNumberOutAgain(t *testing.T) {
	for name, c := range map[string]struct{ before, after, next string }{
		"newer orders":    {order("1"), order("7"), "8"},
		"an empty table":  {"", order("7"), "8"},
		"deleted orders":  {order("1"), order("7") + "sqlite3 db 'DELETE FROM t'", "8"},
		"a reset counter": {order("5"), "sqlite3 db 'UPDATE sqlite_sequence SET seq = 1'", "6"},
		"a renamed table": {order("1"), order("7") + "sqlite3 db 'ALTER TABLE t RENAME TO purchases'", "8"},
		"a newer schema":  {order("1"), order("7") + redefine("notes", "CREATE TABLE notes (a) OF (THE FUTURE)"), "8"},
		"a deleted file":  {order("1"), "rm db", "2"},
		"an order in the WAL": {
			"sqlite3 db 'PRAGMA journal_mode = WAL'; ",
			"sqlite3 db 'INSERT INTO t VALUES (7)' '.shell cp db* ..'; mv ../db* .; test -s db-wal", "8",
		},
	} {
		t.Run(name, func(t *testing.T) {
			j := carryFor(t, orders+c.before, c.after)
			require.Empty(t, run(t, j).Warnings)
			const insert = "sqlite3 restored/volume/db 'INSERT INTO t DEFAULT VALUES; SELECT last_insert_rowid()'"
			require.Equal(t, c.next+"\n", shell(t, j.Root, insert))
		})
	}
}

func TestCarryLeavesAnUnchangedDatabaseAsItIs(t *testing.T) {
	for _, script := range []string{create, orders + order("1"), orders + "sqlite3 db 'PRAGMA journal_mode = WAL'; "} {
		j := carryFor(t, script, "cp db ../original")
		require.Empty(t, run(t, j).Warnings)
		require.Equal(t, "db\n", shell(t, j.Root, "cmp original restored/volume/db; ls restored/volume"))
	}
}

func TestDamagedDataCanBeReplaced(t *testing.T) {
	j := carryFor(t, orders, "yes | head -c 8192 >db")
	require.Contains(t, run(t, j).Warnings[0], "new rows in volume/db may get the numbers of discarded ones")
}

func TestUndoKeepsNewFilesButNoNewDatabaseOfTheApplication(t *testing.T) {
	j := carryFor(t, orders+"echo old | tee changed deleted; mkdir ../outside; ln -s ../../outside folder; ",
		`echo new >changed; rm deleted folder; mkdir -m 750 folder uploads; echo photo | tee folder/a uploads/photo
		ln -s photo uploads/link; mkfifo pipe; cp db uploads/map; cp db queue; : >db-journal
		cp db uploads/cache; : >uploads/cache-wal`)
	j.Carry.NewFiles = true
	require.Empty(t, run(t, j).Warnings)
	require.Equal(t, "changed db deleted folder uploads link map photo old photo\n",
		shell(t, j.Root, "ls outside; cd restored/volume; echo $(ls; ls uploads; cat changed uploads/link)"))
	const describe = "stat -c '%N %u:%g %a' uploads uploads/photo uploads/link"
	require.Equal(t, shell(t, j.Root, "cd volume; "+describe), shell(t, j.Root, "cd restored/volume; "+describe))

	shell(t, j.Root, "echo large >volume/video")
	j.Spare = 1 << 60
	require.Contains(t, run(t, j).Warnings[0], "only in the discarded data: video: its copy needs")
}
