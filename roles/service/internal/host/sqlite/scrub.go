// This file removes personal data from restored files.

package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// Scrub runs a script in each database. Every other file is deleted, and so is a database on which the script fails.
type Scrub struct {
	SQL  string   `json:"sql"`
	Keep []string `json:"keep,omitempty"` // the folders whose other files stay, relative to Job.Root
}

const textColumnsSQL = `SELECT t.name || '.' || c.name FROM sqlite_master t, pragma_table_info(t.name) c
 WHERE t.type = 'table' AND t.name NOT LIKE 'sqlite%' AND c.type NOT LIKE '%int%' AND c.type NOT LIKE '%date%'
   AND upper(c.type) NOT IN ('BOOL', 'BOOLEAN', 'REAL', 'FLOAT', 'DECIMAL');`

func (j Job) scrub(ctx context.Context) (r Report, err error) {
	var scrubbed []string
	found, err := Find(j.Root, j.Paths)
	if err != nil {
		return r, err
	}
	for _, path := range found {
		columns, err := j.script(ctx, path, textColumnsSQL)
		if err == nil && j.Scrub.SQL != "" {
			if _, err = j.script(ctx, path, j.Scrub.SQL, "-safe"); err == nil {
				_, err = j.script(ctx, path, "VACUUM; PRAGMA wal_checkpoint(TRUNCATE);") // That removes the dead rows.
			}
		}
		if err != nil {
			r.Warnings = append(r.Warnings, fmt.Sprintf("%s is left out, because the scrub fails on it: %v", path, err))
		} else if j.Scrub.SQL != "" {
			scrubbed = append(scrubbed, path)
			for column := range strings.Lines(columns) {
				r.Columns = append(r.Columns, filepath.Base(path)+": "+strings.TrimSpace(column))
			}
		}
	}
	if len(scrubbed) == 0 && len(r.Warnings) > 0 {
		return r, errors.New(r.Warnings[0])
	}
	isKept := func(path string) bool {
		ofDatabase := func(database string) bool { return path == database || strings.HasPrefix(path, database+"-") }
		contains := func(dir string) bool { return strings.HasPrefix(path, dir+"/") }
		return slices.Contains(scrubbed, path) ||
			slices.ContainsFunc(j.Scrub.Keep, contains) && !slices.ContainsFunc(found, ofDatabase)
	}
	root, err := os.OpenRoot(j.Root)
	if err != nil {
		return r, err
	}
	defer root.Close()
	for _, top := range j.Paths {
		var folders []string
		err = errors.Join(err, fs.WalkDir(root.FS(), top, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || path == top || isKept(path) {
				return err
			}
			if entry.IsDir() {
				folders = append(folders, path)
				return nil
			}
			return root.Remove(path)
		}))
		for _, path := range slices.Backward(folders) { // Their names may be personal too.
			if strings.Count(path, "/") > 1 { // A volume itself stays.
				_ = root.Remove(path) // One that has a database stays.
			}
		}
	}
	return r, err
}

// script returns the output of some statements.
func (j Job) script(ctx context.Context, path, sql string, flags ...string) (string, error) {
	file := filepath.Join(j.Root, path)
	info, err := os.Lstat(file)
	if err != nil {
		return "", err
	} else if j.Program == "" {
		return "", errors.New("that " + lacksProgram)
	}
	var complaint strings.Builder
	args := append(flags, "-batch", "-bail", "-nofollow", "-init", os.DevNull, file)
	cmd := exec.CommandContext(ctx, j.Program, args...)
	cmd.SysProcAttr, cmd.Stdin, cmd.Stderr = asOwnerOf(info), strings.NewReader(sql), &complaint
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%.300s", strings.Join(strings.Fields(complaint.String()), " "))
	}
	return string(out), nil
}
