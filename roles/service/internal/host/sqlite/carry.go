// This file gives restored data what it must keep of the data that it replaces: the numbers that AUTOINCREMENT has
// given out, and after an undo the files that were added since the snapshot.

package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
)

// Carry makes a Job change restored data, instead of copying or checking. Nothing may use either data meanwhile.
// Job.Known lists the restored databases whose numbers are advanced.
type Carry struct {
	// Into is the folder with the restored data, relative to Job.Root. It has each of Job.Paths too.
	Into string `json:"into"`
	// NewFiles copies the files that the restored data lacks, except for the application's databases.
	NewFiles bool `json:"new_files,omitempty"`
}

// advanceSQL moves each counter forward to that of the database `old`, and writes nothing if none is behind. A table
// that is missing there may have been renamed, so it takes the highest counter of the tables that are new there.
const advanceSQL = `
PRAGMA temp_store = MEMORY;
CREATE TEMP TABLE wanted AS SELECT t.name, CASE
  WHEN t.name COLLATE NOCASE IN (SELECT name FROM old.sqlite_master WHERE type = 'table')
  THEN (SELECT max(seq) FROM old.sqlite_sequence WHERE name = t.name COLLATE NOCASE)
  ELSE (SELECT max(seq) FROM old.sqlite_sequence WHERE name NOT IN (SELECT name FROM main.sqlite_master)) END AS seq
  FROM main.sqlite_master t WHERE t.type = 'table' AND t.sql LIKE '%AUTOINCREMENT%';
DELETE FROM wanted WHERE seq IS NULL OR seq <= (SELECT max(seq) FROM main.sqlite_sequence WHERE name = wanted.name);
BEGIN;
DELETE FROM main.sqlite_sequence WHERE name IN (SELECT name FROM wanted);
INSERT INTO main.sqlite_sequence SELECT name, seq FROM wanted;
COMMIT`

// hasNoCounters matches sqlite3's message about a database that has never used AUTOINCREMENT.
var hasNoCounters = regexp.MustCompile(`no such table: \w+\.sqlite_sequence`)

// carry does the work of Job.Carry. What it cannot do becomes a warning, because the old data may be damaged.
func (j Job) carry(ctx context.Context) (r Report) {
	present, _ := Find(j.Root, j.Paths) // What cannot be read cannot be carried over either.
	if j.Carry.NewFiles {
		restored, _ := Find(filepath.Join(j.Root, j.Carry.Into), j.Paths)
		k := fileCarrier{Job: j, left: j.leftBehind(present, restored)}
		for _, path := range j.Paths {
			k.carryFolder(ctx, path)
		}
		if r.Kept = k.kept; k.err != nil {
			r.Warnings = append(r.Warnings, "some newer files are only in the discarded data: "+k.err.Error())
		}
	}
	for _, path := range j.Known {
		if j.isGone(path) {
			continue
		}
		if err := j.advance(ctx, path); err != nil && len(r.Warnings) < maxListed {
			const format = "new rows in %s may get the numbers of discarded ones, which cannot be read: %v"
			r.Warnings = append(r.Warnings, fmt.Sprintf(format, path, err))
		}
	}
	return r
}

// advance moves the counters of a restored database to those of the one that it replaces.
func (j Job) advance(ctx context.Context, path string) error {
	restored := filepath.Join(j.Root, j.Carry.Into, path)
	info, err := os.Lstat(restored)
	if err != nil || areSame(restored, filepath.Join(j.Root, path)) {
		return err
	}
	old := strings.ReplaceAll(uri(filepath.Join(j.Root, path), "mode=rw"), "'", "''")
	_, err = j.withAnySchema(ctx, uri(restored, "mode=rw"), info, "ATTACH '"+old+"' AS old", advanceSQL)
	if err != nil && hasNoCounters.MatchString(err.Error()) {
		return nil
	}
	return err
}

// leftBehind returns the paths of the application's databases and of their journals. A database that the snapshot
// lacks counts as an upload, unless it has a journal or lies beside a restored one.
func (j Job) leftBehind(present, restored []string) map[string]bool {
	left, folders := map[string]bool{}, map[string]bool{}
	for _, path := range restored {
		folders[filepath.Dir(path)] = true
	}
	for _, path := range slices.Concat(restored, present) {
		if folders[filepath.Dir(path)] || hasJournal(filepath.Join(j.Root, path)) {
			for _, suffix := range append(restic.Sidecars(), "") {
				left[path+suffix] = true
			}
		}
	}
	return left
}

// fileCarrier copies the files that the restored data lacks. It follows no link on either side.
type fileCarrier struct {
	Job
	left map[string]bool // the paths that it leaves out
	kept int
	err  error // the first one
}

func (k *fileCarrier) carryFolder(ctx context.Context, dir string) {
	entries, err := os.ReadDir(filepath.Join(k.Root, dir))
	k.fail(err)
	for _, entry := range entries {
		if path := filepath.Join(dir, entry.Name()); !k.left[path] && ctx.Err() == nil {
			k.fail(k.carryEntry(ctx, path, entry))
		}
	}
}

func (k *fileCarrier) fail(err error) {
	if k.err == nil {
		k.err = err
	}
}

func (k *fileCarrier) carryEntry(ctx context.Context, path string, entry fs.DirEntry) error {
	from, to := filepath.Join(k.Root, path), filepath.Join(k.Root, k.Carry.Into, path)
	if restored, err := os.Lstat(to); !errors.Is(err, fs.ErrNotExist) {
		if err == nil && restored.IsDir() && entry.IsDir() {
			k.carryFolder(ctx, path)
		}
		return err
	}
	info, err := entry.Info()
	if err != nil {
		return err
	}
	k.kept++
	switch {
	case info.IsDir():
		if err := os.Mkdir(to, 0o700); err != nil {
			return err
		}
		k.carryFolder(ctx, path)
		return makeLike(to, info)
	case info.Mode().IsRegular():
		return k.carryFile(from, to, info)
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := os.Readlink(from)
		if err != nil {
			return err
		}
		return errors.Join(os.Symlink(target, to), giveOwner(to, info))
	}
	return nil // A socket or a pipe belongs to a process that has ended.
}

// carryFile makes a copy and no link, so that the service cannot change the data that is set aside.
func (k *fileCarrier) carryFile(from, to string, info fs.FileInfo) error {
	if err := k.checkRoom(filepath.Dir(to), info); err != nil {
		return fmt.Errorf("%s: %w", info.Name(), err)
	}
	source, err := openFile(from)
	if err != nil {
		return err
	}
	defer source.Close()
	if err := writeCopy(source, to, info); err != nil {
		_ = os.Remove(to) // Half a file is worse than none, and the first error says more.
		return err
	}
	return nil
}
