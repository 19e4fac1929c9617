//go:build e2e

// This file tests the copies and checks of unusual databases, with the real sqlite3.

package sqlite

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

// jobFor returns a job that copies the volume that a shell script has filled.
func jobFor(t *testing.T, script string) Job {
	program, err := exec.LookPath("sqlite3")
	if err != nil {
		sample.Unavailable(t, "sqlite3 is missing; make programs installs it")
	}
	j := Job{Program: program, Root: t.TempDir(), Paths: []string{"volume", "missing"}, Copies: t.TempDir()}
	shell(t, j.Root, "mkdir volume; cd volume; "+script)
	return j
}

func shell(t *testing.T, dir, script string) string {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

const (
	create = "sqlite3 db 'CREATE TABLE t (a); CREATE INDEX i ON t (a); INSERT INTO t VALUES (1), (2)'; "
	damage = "yes | dd of=db bs=1k seek=4 count=4 conv=notrunc; "
)

// redefine changes the statement of a table or an index, as if an application with its own functions had written it.
func redefine(name, statement string) string {
	return `sqlite3 db '.dbconfig defensive off' 'PRAGMA writable_schema = ON' ` +
		`"UPDATE sqlite_master SET sql = '` + statement + `' WHERE name = '` + name + `'"; `
}

func TestOnlyDamageFailsACopyOrACheck(t *testing.T) {
	ownCollation := redefine("t", "CREATE TABLE t (a COLLATE ours)")
	for name, c := range map[string]struct {
		script          string
		copies, isSound bool
	}{
		"an own collation":              {ownCollation, true, true},
		"an own function":               {redefine("i", "CREATE INDEX i ON t (ours(a))"), true, true},
		"a row that outlived its check": {redefine("t", "CREATE TABLE t (a CHECK (a > 5))"), true, true},
		"a read-only file":              {"chmod 444 db", true, true},
		"an odd name":                   {`mv db "$(printf -- './-a\n\377?%%41#')"`, true, true},
		"a damaged page":                {damage, false, false},
		"damage and an own collation":   {ownCollation + damage, false, false},
		"a truncated file":              {"truncate -s 4096 db", false, false},
		"an index that lacks rows":      {redefine("i", "CREATE INDEX i ON t (a + 5)"), true, false},
	} {
		t.Run(name, func(t *testing.T) {
			j := jobFor(t, create+c.script)
			for _, want := range []bool{c.copies, c.isSound} {
				r, err := j.Run(t.Context())
				require.NoError(t, err)
				require.Equal(t, want, r.Sound == 1, "%+v", r)
				if !want {
					require.Contains(t, r.Failed[0].String(), "volume/db is damaged")
				}
				if j.Copies != "" {
					require.Equal(t, want, shell(t, j.Copies, "find . -type f") != "")
				}
				j.Copies = ""
			}
		})
	}
}

func TestCopyAfterACrashHasOnlyTheCommittedRows(t *testing.T) {
	for _, mode := range []string{"wal", "delete"} {
		j := jobFor(t, create+`sqlite3 db 'PRAGMA journal_mode = `+mode+`; PRAGMA cache_size = 1;
			INSERT INTO t VALUES (3);
			BEGIN; INSERT INTO t SELECT randomblob(900) FROM generate_series(1, 1000)' '.shell cp db* ..'
			mv ../db* .; test -s db-wal || test -s db-journal`)
		r, err := j.Run(t.Context())
		require.NoError(t, err)
		require.Equal(t, Report{Sound: 1, Found: []string{"volume/db"}}, r)
		require.Equal(t, "3\n", shell(t, j.Copies, "sqlite3 volume/db 'SELECT count(*) FROM t'"))
	}
}

func TestLinksAndOtherFilesAreNoDatabases(t *testing.T) {
	j := jobFor(t, create+`mv db ..; ln -s ../db link; ln -s .. folder; mkfifo pipe; : >empty
		head -c 4096 /dev/zero >zeros; head -c 100 ../db >start`)
	found, err := Find(j.Root, j.Paths)
	require.NoError(t, err)
	require.Empty(t, found)
}

func TestCopySaysWhatTheHostLacks(t *testing.T) {
	for want, lack := range map[string]func(*Job){
		"install the package sqlite3": func(j *Job) { j.Program = "" },
		"disk space":                  func(j *Job) { j.Spare = 1 << 60 },
	} {
		j := jobFor(t, create)
		lack(&j)
		r, err := j.Run(t.Context())
		require.NoError(t, err)
		require.Contains(t, r.Failed[0].Cause, want)
		_, err = os.Stat(filepath.Join(j.Copies, "volume"))
		require.ErrorIs(t, err, os.ErrNotExist)
	}
}

func TestKnownDatabaseIsDamagedIfItLosesItsHeader(t *testing.T) {
	for script, isDamaged := range map[string]bool{
		"dd if=/dev/zero of=db bs=100 count=1 conv=notrunc": true,
		"truncate -s 5000 db":                               true,
		"rm db":                                             false,
		"mv db ..; ln -s ../db db":                          false,
	} {
		j := jobFor(t, create)
		before, err := j.Run(t.Context())
		require.NoError(t, err)
		shell(t, j.Root, "cd volume; "+script)
		j.Known, j.Copies = before.Found, t.TempDir()
		after, err := j.Run(t.Context())
		require.NoError(t, err)
		require.Zero(t, after.Sound, script)
		require.Equal(t, isDamaged, len(after.Failed) == 1, script)
		require.Equal(t, isDamaged, len(after.Found) == 1, script)
	}
}
