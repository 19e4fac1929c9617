// This file copies and checks one database.

package sqlite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/transport/units"
)

// verdict is the outcome for one database.
type verdict int

const (
	sound      verdict = iota
	soundPages         // this sqlite3 does not understand the schema, but the pages are sound
	unchecked
	damaged
	failed
	vanished
)

const (
	// draft is the name of a copy in Job.Copies until it has been checked. No folder of a service has that name.
	draft = "draft"
	// lockPatience is how long a copy waits for a writer that has locked the database.
	lockPatience = 30 * time.Second
)

// pageCheck needs nothing of the schema but the first page of each table and index.
const pageCheck = "SELECT coalesce(min('a page of ' || name || ' cannot be read'), 'ok') FROM dbstat " +
	"WHERE pagetype = 'corrupted'"

// checks lists statements that print "ok" for a sound database, from the most thorough one to the one that needs least.
// An application's own collation or function can make the first two impossible.
var checks = []string{"PRAGMA integrity_check(3)", "PRAGMA quick_check(3)", pageCheck}

// These patterns match messages of sqlite3, whose exit status differs between its versions.
var (
	lacksFeature = regexp.MustCompile(`no such (collation|function|module|tokenizer|table: dbstat)|unknown function`)
	isDamage     = regexp.MustCompile(`malformed|not a database`)
	isLocked     = regexp.MustCompile(`database is locked`)
	// A schema is also "malformed" if a newer SQLite has written it. The message then ends with the parser's complaint.
	refusesSchema = regexp.MustCompile(`malformed database schema \(.*\) - `)
	breaksSchema  = regexp.MustCompile(`\) - (invalid rootpage|orphan index)`)
)

const lacksProgram = "needs the program sqlite3 on this host; install the package sqlite3"

// handle copies or checks the database at a path. The cause completes a sentence that begins with that path.
func (j Job) handle(ctx context.Context, path string, wasSound bool, r *Report) (_ verdict, cause string) {
	file := filepath.Join(j.Root, path)
	info, err := os.Lstat(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return vanished, ""
	case err != nil:
		return failed, "cannot be read: " + err.Error()
	case j.Copies == "" && hasJournal(file):
		return j.check(ctx, uri(file, "mode=rw"), info, wasSound)
	case j.Copies == "":
		return j.checkUnused(ctx, file, info, wasSound, r)
	}
	copied := filepath.Join(j.Copies, draft)
	defer os.Remove(copied)
	if err := j.copy(ctx, file, copied, info); err != nil {
		if _, absent := os.Lstat(file); errors.Is(absent, fs.ErrNotExist) {
			return vanished, ""
		}
		return explain(err)
	}
	v, cause := j.checkUnused(ctx, copied, info, wasSound, r)
	if v == damaged || v == failed {
		return v, cause
	}
	target := filepath.Join(j.Copies, path)
	err = errors.Join(os.Chmod(copied, info.Mode().Perm()), os.MkdirAll(filepath.Dir(target), 0o755))
	if err == nil {
		err = os.Rename(copied, target)
	}
	if err != nil {
		return explain(err)
	}
	return v, cause
}

// explain judges the error of a copy.
func explain(err error) (verdict, string) {
	switch said := err.Error(); {
	case isDamage.MatchString(said):
		return damagedBy(said)
	case isLocked.MatchString(said):
		return failed, fmt.Sprintf("has been locked for %s; if the service never unlocks it, "+
			"add backup: {stop: true} to service.yaml", lockPatience)
	}
	return failed, "cannot be copied: " + err.Error()
}

func damagedBy(detail string) (verdict, string) {
	return damaged, fmt.Sprintf("is damaged (%s)", detail)
}

// copy writes a consistent copy of a live database into a new file, which gets the database's owner.
func (j Job) copy(ctx context.Context, file, copied string, info fs.FileInfo) error {
	if err := j.checkRoom(j.Copies, info); err != nil {
		return err
	}
	if err := copyBytes(file, copied, info); !errors.Is(err, errInUse) {
		return err
	}
	// Outside of a transaction, the copy would begin again after each write, and a busy database would never be done.
	// A reader needs mode=rw too, to create the -shm of an idle database, and to roll back after a crash.
	_, err := j.sqlite3(ctx, uri(file, "mode=rw"), info, fmt.Sprint(".timeout ", lockPatience.Milliseconds()),
		"BEGIN", "PRAGMA schema_version", ".backup --async "+uri(copied, "mode=rwc"))
	return err
}

// checkRoom returns an error if a copy of a file does not fit into a folder.
func (j Job) checkRoom(dir string, file fs.FileInfo) error {
	if free, err := supervisor.DiskFree(dir); err == nil && free < file.Size()+j.Spare {
		return fmt.Errorf("its copy needs %s of disk space, and the host has %s free",
			units.Bytes(file.Size()+j.Spare), units.Bytes(free))
	}
	return nil
}

// check runs the most thorough check that the job wants, and that this sqlite3 can run on a database.
func (j Job) check(ctx context.Context, database string, info fs.FileInfo, wasSound bool) (verdict, string) {
	if j.Program == "" {
		return unchecked, "is unchecked, because that " + lacksProgram
	}
	statements := checks
	if !j.Thorough {
		statements = checks[1:]
	}
	var obstacle error
	for _, statement := range statements {
		// A row that has outlived its CHECK is no damage.
		said, err := j.sqlite3(ctx, database, info, "PRAGMA ignore_check_constraints = ON", statement)
		switch {
		case err == nil && said == "ok":
			return sound, ""
		case err == nil:
			return damagedBy(said)
		case refusesSchema.MatchString(err.Error()) && !breaksSchema.MatchString(err.Error()):
			return j.checkPages(ctx, database, info, err)
		case isDamage.MatchString(err.Error()):
			return damagedBy(err.Error())
		case !lacksFeature.MatchString(err.Error()) && wasSound:
			return failed, "cannot be checked: " + err.Error()
		}
		if obstacle == nil {
			obstacle = err
		}
	}
	return unchecked, "cannot be checked with this host's sqlite3: " + obstacle.Error()
}

// checkPages checks a database whose schema this sqlite3 has refused. The other checks would report the pages of a
// table that it does not understand as lost.
func (j Job) checkPages(ctx context.Context, database string, info fs.FileInfo, refusal error) (verdict, string) {
	const cause = "has a schema that this host's sqlite3 does not understand, so %s: %s"
	_, complaint, _ := strings.Cut(refusal.Error(), ") - ")
	switch said, err := j.withAnySchema(ctx, database, info, pageCheck); {
	case err == nil && said == "ok":
		return soundPages, fmt.Sprintf(cause, "only its pages are checked", complaint)
	case err == nil:
		return damagedBy(said)
	case isDamage.MatchString(err.Error()) && !refusesSchema.MatchString(err.Error()):
		return damagedBy(err.Error())
	}
	return unchecked, fmt.Sprintf(cause, "it is unchecked", complaint)
}

// withAnySchema is like sqlite3, but skips the parts of the schema that the program does not understand.
func (j Job) withAnySchema(ctx context.Context, database string, of fs.FileInfo, commands ...string) (string, error) {
	lenient := []string{".dbconfig defensive off", "PRAGMA writable_schema = ON"}
	said, err := j.sqlite3(ctx, database, of, append(lenient, commands...)...)
	return strings.TrimSpace(strings.TrimPrefix(said, "defensive off")), err
}

func uri(path, query string) string {
	return "file:" + (&url.URL{Path: path}).EscapedPath() + "?" + query
}

// sqlite3 runs commands as the owner of a file, and returns the start of their output on one line.
func (j Job) sqlite3(ctx context.Context, database string, of fs.FileInfo, commands ...string) (string, error) {
	if j.Program == "" {
		return "", errors.New("that " + lacksProgram)
	}
	args := append([]string{"-batch", "-bail", "-nofollow", "-init", os.DevNull, database}, commands...)
	cmd := exec.CommandContext(ctx, j.Program, args...)
	cmd.SysProcAttr = asOwnerOf(of)
	out, err := cmd.CombinedOutput()
	said := fmt.Sprintf("%.300s", strings.Join(strings.Fields(string(out)), " "))
	if err != nil {
		return "", errors.New(cmp.Or(said, err.Error()))
	}
	return said, nil
}
