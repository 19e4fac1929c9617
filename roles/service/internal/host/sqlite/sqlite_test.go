//go:build e2e

// This file tests the copies and checks of unusual databases, with the real sqlite3.

package sqlite

import (
	"bufio"
	"encoding/json"
	"errors"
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

var newerSchema = redefine("t", "CREATE TABLE t (a) WITH SYNTAX OF (THE FUTURE)")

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
		"a table without its page": {`sqlite3 db '.dbconfig defensive off' 'PRAGMA writable_schema = ON' ` +
			`'UPDATE sqlite_master SET rootpage = 900'`, false, false},
		"damage and a newer schema": {newerSchema + damage, false, false},
		"a truncated file":          {"truncate -s 4096 db", false, false},
		"an index that lacks rows":  {redefine("i", "CREATE INDEX i ON t (a + 5)"), true, false},
	} {
		t.Run(name, func(t *testing.T) {
			j := jobFor(t, create+c.script)
			j.Strict = true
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
				j.Copies, j.Thorough = "", true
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
		r.Digests, r.SidecarNames = nil, nil
		require.Equal(t, Report{Sound: 1, Known: List{"volume/db"}}, r)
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
		j := jobFor(t, create+": >db-journal")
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
		j.Known, j.Copies = before.Known, t.TempDir()
		after, err := j.Run(t.Context())
		require.NoError(t, err)
		require.Zero(t, after.Sound, script)
		require.Equal(t, isDamaged, len(after.Failed) == 1, script)
		require.Equal(t, isDamaged, len(after.Known) == 1, script)
	}
}

func run(t *testing.T, j Job) Report {
	r, err := j.Run(t.Context())
	require.NoError(t, err)
	return r
}

func TestUnusedDatabaseIsCopiedByteForByte(t *testing.T) {
	for _, mode := range []string{"wal", "delete"} {
		j := jobFor(t, create+"sqlite3 db 'PRAGMA journal_mode = "+mode+"'; chmod 640 db; touch -d 2020-01-01 db")
		const describe = "cd volume; ls; cksum db; stat -c '%u:%g %a %y' db"
		before := shell(t, j.Root, describe)
		require.Equal(t, 1, run(t, j).Sound)
		require.Equal(t, before, shell(t, j.Copies, describe))
		require.Equal(t, before, shell(t, j.Root, describe))
	}
}

func TestWriterWithoutAJournalCountsAsUse(t *testing.T) {
	j := jobFor(t, create)
	file := filepath.Join(j.Root, "volume/db")
	writer := exec.Command(j.Program, file, "PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE", ".shell echo locked; cat")
	input, err := writer.StdinPipe()
	require.NoError(t, err)
	output, err := writer.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, writer.Start())
	defer func() { require.NoError(t, errors.Join(input.Close(), writer.Wait())) }()
	for lines := bufio.NewScanner(output); lines.Scan() && lines.Text() != "locked"; {
	}
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.ErrorIs(t, copyBytes(file, filepath.Join(j.Copies, draft), info), errInUse)
}

func TestFileThatWasNeverSoundFailsNothing(t *testing.T) {
	for _, script := range []string{
		damage, "truncate -s 4096 db", damage + ": >db-journal",
		`printf '\11' | dd of=db bs=1 seek=47 conv=notrunc`, // an unknown format of the schema
	} {
		j := jobFor(t, create+script)
		for _, j.Copies = range []string{j.Copies, ""} {
			r := run(t, j)
			require.Empty(t, r.Failed, script)
			require.Empty(t, r.Known, script)
			require.Len(t, append(r.Broken, r.Unchecked...), 1, script)
		}
	}
}

func TestNewerSchemaIsNoDamage(t *testing.T) {
	for _, journal := range []string{"", ": >db-journal"} {
		j := jobFor(t, create+newerSchema+journal)
		j.Strict, j.Thorough = true, true
		r := run(t, j)
		require.Empty(t, r.Failed)
		require.Contains(t, r.Unchecked[0].Cause, "only its pages are checked")
		require.NotRegexp(t, "damaged|malformed", r.Unchecked[0].Cause)
		require.FileExists(t, filepath.Join(j.Copies, "volume/db"))
	}
}

func TestUnusedDatabaseNeedsNoProgram(t *testing.T) {
	j := jobFor(t, create)
	j.Program = ""
	require.Contains(t, run(t, j).Unchecked[0].Cause, "install the package sqlite3")
	require.FileExists(t, filepath.Join(j.Copies, "volume/db"))
}

func TestReportKeepsNamesThatAreNotUTF8(t *testing.T) {
	sent, received := Report{Known: List{"a\xff", "b\n"}}, Report{}
	text, err := json.Marshal(sent)
	require.NoError(t, errors.Join(err, json.Unmarshal(text, &received)))
	require.Equal(t, sent, received)
}

func TestUnchangedDatabaseIsNotCheckedAgainButAChangedOneIs(t *testing.T) {
	j := jobFor(t, create+"cp db other; sqlite3 other 'INSERT INTO t VALUES (3)'")
	first, err := j.Run(t.Context())
	require.NoError(t, err)
	require.Len(t, first.Digests, 2)

	without := j
	without.Known, without.Digests, without.Program = first.Known, first.Digests, "/bin/false"
	second, err := without.Run(t.Context())
	require.NoError(t, err)
	require.Equal(t, first, second, "sqlite3 is not needed")
	without.Thorough = true
	drill, err := without.Run(t.Context())
	require.NoError(t, err)
	require.Len(t, drill.Failed, 2, "a drill runs it")

	shell(t, j.Root, "cd volume; touch -r db time; "+damage+"touch -r time db")
	j.Known, j.Digests = first.Known, first.Digests
	third, err := j.Run(t.Context())
	require.NoError(t, err)
	require.Len(t, third.Failed, 1)
	require.Len(t, third.Digests, 1)
}
