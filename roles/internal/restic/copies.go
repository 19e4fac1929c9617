// This file lists the files that a backup leaves out, because it stores a copy of their database.

package restic

import (
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Sidecars returns the suffixes of the files in which SQLite keeps changes beside a database. A copy of the database
// contains the committed ones, and an unrelated journal would damage it.
func Sidecars() []string { return []string{"-wal", "-shm", "-journal"} }

// HasSidecarName reports whether a file's or a folder's name ends like that of a sidecar.
func HasSidecarName(name string) bool {
	return slices.ContainsFunc(Sidecars(), func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}

const (
	// fewDatabases is the number of databases up to which each gets patterns of its own.
	fewDatabases = 8
	// leastLiteral is how many bytes the names of some databases must have in common to share their patterns.
	leastLiteral = 3
)

// Exclusions returns the content of restic's --exclude-file for Contents.Copies and Contents.SidecarNames.
//
// restic compares every file with every pattern. So databases with similar paths share patterns with wildcards,
// unless those match anything else that exists.
func Exclusions(copies string, sidecarNames []string) (patterns []byte, _ error) {
	type shape struct {
		depth     int
		extension string
	}
	var shapes []shape
	similar, strangers := map[shape][]string{}, map[string]bool{}
	for _, path := range sidecarNames {
		strangers[path] = true
	}
	err := filepath.WalkDir(copies, func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		path, err := filepath.Rel(copies, file)
		s := shape{strings.Count(path, "/"), filepath.Ext(path)}
		if similar[s] = append(similar[s], path); len(similar[s]) == 1 {
			shapes = append(shapes, s)
		}
		for _, suffix := range Sidecars() {
			delete(strangers, path+suffix)
		}
		return err
	})
	for _, s := range shapes {
		for _, pattern := range patternsOf(similar[s], slices.Collect(maps.Keys(strangers))) {
			for _, suffix := range Sidecars() {
				patterns = append(patterns, pattern+suffix+"\n"...)
			}
		}
	}
	return patterns, err
}

// patternsOf returns patterns that match some paths of the same depth. With a sidecar's suffix they match no stranger.
func patternsOf(paths, strangers []string) (patterns []string) {
	if len(paths) <= fewDatabases {
		for _, path := range paths {
			patterns = append(patterns, literalPattern(path))
		}
		return patterns
	}
	pattern, isSpecific := generalize(paths)
	if isSpecific && !slices.ContainsFunc(strangers, func(path string) bool { return excludes(pattern, path) }) {
		return []string{pattern}
	}
	half := len(paths) / 2
	return append(patternsOf(paths[:half], strangers), patternsOf(paths[half:], strangers)...)
}

// generalize returns a pattern with a wildcard in each element in which some paths differ. It is not specific if the
// files' names have little in common. It might then match a folder above those that were searched.
func generalize(paths []string) (pattern string, isSpecific bool) {
	var elements []string
	for i, first := range strings.Split(paths[0], "/") {
		prefix, suffix, shortest, differs := first, first, len(first), false
		for _, path := range paths {
			name := strings.Split(path, "/")[i]
			for !strings.HasPrefix(name, prefix) {
				_, size := utf8.DecodeLastRuneInString(prefix)
				prefix = prefix[:len(prefix)-size]
			}
			for !strings.HasSuffix(name, suffix) {
				_, size := utf8.DecodeRuneInString(suffix)
				suffix = suffix[size:]
			}
			shortest, differs = min(shortest, len(name)), differs || name != first
		}
		for len(prefix)+len(suffix) > shortest { // The two overlap in the shortest name.
			_, size := utf8.DecodeLastRuneInString(prefix)
			prefix = prefix[:len(prefix)-size]
		}
		element := literalPattern(first)
		if differs {
			element = literalPattern(prefix) + "*" + literalPattern(suffix)
		}
		elements, isSpecific = append(elements, element), !differs || len(prefix)+len(suffix) >= leastLiteral
	}
	return strings.Join(elements, "/"), isSpecific
}

// excludes reports whether restic leaves a path out for a pattern with the suffix of a sidecar. It tries the pattern at
// every depth.
func excludes(pattern, path string) bool {
	elements := strings.Split(path, "/")
	last := strings.Join(elements[max(0, len(elements)-1-strings.Count(pattern, "/")):], "/")
	return slices.ContainsFunc(Sidecars(), func(suffix string) bool {
		matches, _ := filepath.Match(pattern+suffix, last) // Our patterns are well formed.
		return matches
	})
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
