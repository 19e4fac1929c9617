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
	sound verdict = iota
	unchecked
	failed
	vanished
)

const (
	// draft is the name of a copy in Job.Copies until it has been checked. No folder of a service has that name.
	draft = "draft"
	// lockPatience is how long a copy waits for a writer that has locked the database.
	lockPatience = 30 * time.Second
)

// checks lists statements that print "ok" for a sound database, from the most thorough one to the one that needs least.
// An application's own collation or function can make the first two impossible.
var checks = []string{
	"PRAGMA integrity_check(3)",
	"PRAGMA quick_check(3)",
	"SELECT coalesce(min('a page of ' || name || ' cannot be read'), 'ok') FROM dbstat WHERE pagetype = 'corrupted'",
}

// These patterns match messages of sqlite3, whose exit status differs between its versions.
var (
	lacksFeature = regexp.MustCompile(`no such (collation|function|module|tokenizer|table: dbstat)|unknown function`)
	isDamage     = regexp.MustCompile(`malformed|not a database`)
	isLocked     = regexp.MustCompile(`database is locked`)
)

// handle copies or checks the database at a path. The cause completes a sentence that begins with that path.
func (j Job) handle(ctx context.Context, path string) (_ verdict, cause string) {
	file := filepath.Join(j.Root, path)
	info, err := os.Lstat(file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return vanished, ""
	case err != nil:
		return failed, "cannot be read: " + err.Error()
	case j.Program == "":
		return failed, "needs the program sqlite3 on this host; install the package sqlite3"
	case j.Copies == "":
		return j.check(ctx, uri(file, "mode=rw"), info, checks)
	}
	copied := filepath.Join(j.Copies, draft)
	defer os.Remove(copied)
	if err := j.copy(ctx, file, copied, info); err != nil {
		if _, absent := os.Lstat(file); errors.Is(absent, fs.ErrNotExist) {
			return vanished, ""
		}
		return failed, explain(err)
	}
	// A backup leaves the comparison of the indexes with their tables to the drill, because that takes far longer.
	v, cause := j.check(ctx, uri(copied, "immutable=1"), info, checks[1:])
	if v == failed {
		return v, cause
	}
	target := filepath.Join(j.Copies, path)
	err = errors.Join(os.Chmod(copied, info.Mode().Perm()), os.MkdirAll(filepath.Dir(target), 0o755))
	if err == nil {
		err = os.Rename(copied, target)
	}
	if err != nil {
		return failed, explain(err)
	}
	return v, cause
}

func explain(err error) string {
	switch said := err.Error(); {
	case isDamage.MatchString(said):
		return damaged(said)
	case isLocked.MatchString(said):
		return fmt.Sprintf("has been locked for %s; if the service never unlocks it, "+
			"add backup: {stop: true} to service.yaml", lockPatience)
	}
	return "cannot be copied: " + err.Error()
}

func damaged(detail string) string { return fmt.Sprintf("is damaged (%s)", detail) }

// copy writes a consistent copy of a live database into a new file, which gets the database's owner.
func (j Job) copy(ctx context.Context, file, copied string, info fs.FileInfo) error {
	if free, err := supervisor.DiskFree(j.Copies); err == nil && free < info.Size()+j.Spare {
		return fmt.Errorf("its copy needs %s of disk space, and the host has %s free",
			units.Bytes(info.Size()+j.Spare), units.Bytes(free))
	}
	// Outside of a transaction, the copy would begin again after each write, and a busy database would never be done.
	// A reader needs mode=rw too, to create the -shm of an idle database, and to roll back after a crash.
	_, err := j.sqlite3(ctx, uri(file, "mode=rw"), info, fmt.Sprint(".timeout ", lockPatience.Milliseconds()),
		"BEGIN", "PRAGMA schema_version", ".backup --async "+uri(copied, "mode=rwc"))
	return err
}

// check runs the first of the statements that this sqlite3 can run on a database.
func (j Job) check(ctx context.Context, database string, info fs.FileInfo, statements []string) (verdict, string) {
	var obstacle error
	for _, statement := range statements {
		// A row that has outlived its CHECK is no damage.
		said, err := j.sqlite3(ctx, database, info, "PRAGMA ignore_check_constraints = ON", statement)
		switch {
		case err == nil && said == "ok":
			return sound, ""
		case err == nil:
			return failed, damaged(said)
		case isDamage.MatchString(err.Error()):
			return failed, damaged(err.Error())
		case !lacksFeature.MatchString(err.Error()):
			return failed, "cannot be checked: " + err.Error()
		}
		if obstacle == nil {
			obstacle = err
		}
	}
	return unchecked, "cannot be checked with this host's sqlite3: " + obstacle.Error()
}

func uri(path, query string) string {
	return "file:" + (&url.URL{Path: path}).EscapedPath() + "?" + query
}

// sqlite3 runs commands as the owner of a file, and returns the start of their output on one line.
func (j Job) sqlite3(ctx context.Context, database string, of fs.FileInfo, commands ...string) (string, error) {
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
