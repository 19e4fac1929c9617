// Package sqlite copies and checks the SQLite databases in a service's folders, by running the program sqlite3.
//
// A [Job] opens a service's files for writing, as any reader of SQLite must. So the keeper runs it in a helper process
// that has the rights of restic.
//
// This file defines the job, its report, and the helper process.
package sqlite

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
)

const (
	// maxListed limits the findings of a Report.
	maxListed = 10
	// maxKnown limits the total length of Report.Found, because the next job is a single argument of a command.
	maxKnown = 16 << 10
)

// Job copies or checks all databases below some folders.
type Job struct {
	Program string   `json:"program"` // the path of sqlite3, or "" if the host has none
	Root    string   `json:"root"`
	Paths   []string `json:"paths"` // the folders to search, relative to Root
	// Copies is an empty folder, in which each sound copy gets the path that its database has below Root.
	// If it is "", the job copies nothing, and checks the databases thoroughly.
	Copies string `json:"copies,omitempty"`
	Spare  int64  `json:"spare,omitempty"` // the disk space, in bytes, that the copies must leave free
	// Known is the Report.Found of an earlier job. These files count as databases even if damage has hit their header.
	Known []string `json:"known,omitempty"`
}

// Report is the result of a Job. Its lists name only the first few databases.
type Report struct {
	Sound     int       `json:"sound"`               // the number of databases that were copied or checked
	Unchecked []Finding `json:"unchecked,omitempty"` // databases that this sqlite3 can copy, but not check
	Failed    []Finding `json:"failed,omitempty"`
	Found     []string  `json:"found,omitempty"` // the paths of the databases, sound or not
}

// Finding says what is wrong with a database.
type Finding struct {
	Path  string `json:"path"` // relative to Job.Root
	Cause string `json:"cause"`
}

func (f Finding) String() string { return f.Path + " " + f.Cause }

// Run carries the job out in this process. A database that fails does not keep it from handling the others.
func (j Job) Run(ctx context.Context) (r Report, err error) {
	// sqlite3 is told to follow no link, so the folders' own paths must have none.
	j.Root, err = filepath.EvalSymlinks(j.Root)
	if err == nil && j.Copies != "" {
		j.Copies, err = filepath.EvalSymlinks(j.Copies)
	}
	if err != nil {
		return r, err
	}
	databases, _ := Find(j.Root, j.Paths) // The error is ignored, because restic reports what cannot be read.
	databases = append(databases, slices.DeleteFunc(slices.Clone(j.Known), j.isGone)...)
	slices.Sort(databases)
	room := maxKnown
	for _, path := range slices.Compact(databases) {
		room -= len(path)
		if room >= 0 {
			r.Found = append(r.Found, path)
		}
		verdict, cause := j.handle(ctx, path)
		switch finding := (Finding{path, cause}); {
		case verdict == sound:
			r.Sound++
		case verdict == unchecked && len(r.Unchecked) < maxListed:
			r.Unchecked = append(r.Unchecked, finding)
		case verdict == failed && len(r.Failed) < maxListed:
			r.Failed = append(r.Failed, finding)
		}
	}
	return r, context.Cause(ctx)
}

// isGone reports whether a known database is no longer a file with content in the job's folders.
func (j Job) isGone(path string) bool {
	contains := func(dir string) bool { return strings.HasPrefix(path, dir+"/") }
	file := filepath.Join(j.Root, path)
	resolved, err := filepath.EvalSymlinks(file)
	if err != nil || resolved != file || !filepath.IsLocal(path) || !slices.ContainsFunc(j.Paths, contains) {
		return true
	}
	info, err := os.Lstat(file)
	return err != nil || !info.Mode().IsRegular() || info.Size() == 0
}

// Args returns the arguments with which Forgeyard's binary runs the job, and prints its Report as JSON.
func (j Job) Args() []string {
	text, _ := json.Marshal(j) // Marshal cannot fail for strings and numbers.
	return []string{childmode.SQLiteArgument, string(text)}
}

func init() { childmode.SQLite.Enter(runAsHelper) }

func runAsHelper() int {
	var j Job
	var r Report
	err := json.Unmarshal([]byte(os.Args[2]), &j)
	if err == nil {
		r, err = j.Run(context.Background())
	}
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(r)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}
