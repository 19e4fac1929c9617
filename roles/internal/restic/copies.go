// This file lists the files that a backup leaves out, because it stores a copy of their database.

package restic

import (
	"io/fs"
	"path/filepath"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Sidecars returns the suffixes of the files in which SQLite keeps changes beside a database. A copy of the database
// contains the committed ones, and an unrelated journal would damage it.
func Sidecars() []string { return []string{"-wal", "-shm", "-journal"} }

// Exclusions returns the content of restic's --exclude-file for Contents.Copies.
func Exclusions(copies string) (patterns []byte, _ error) {
	err := filepath.WalkDir(copies, func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		path, err := filepath.Rel(copies, file)
		for _, suffix := range Sidecars() {
			patterns = append(patterns, literalPattern(path)+suffix+"\n"...)
		}
		return err
	})
	return patterns, err
}

// literalPattern returns a pattern that matches a path. A character that restic's file cannot hold becomes a wildcard.
func literalPattern(path string) string {
	var pattern strings.Builder
	for _, r := range path {
		switch {
		case r == utf8.RuneError || r == '$' || unicode.IsControl(r):
			r = '?'
		case strings.ContainsRune(`\*?[]`, r):
			pattern.WriteByte('\\')
		}
		pattern.WriteRune(r)
	}
	return pattern.String()
}
