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
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
)

// maxListed limits each list of findings in a Report.
const maxListed = 10

// List holds paths of databases. Its text, in JSON as Base64, separates them by zero bytes, because a file's name
// need not be UTF-8.
type List []string

// ParseList is the inverse of [List.Bytes].
func ParseList(text []byte) List {
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == 0 })
}

// Bytes returns the list's text.
func (l List) Bytes() []byte { return []byte(strings.Join(l, "\x00")) }

// MarshalJSON implements json.Marshaler.
func (l List) MarshalJSON() ([]byte, error) { return json.Marshal(l.Bytes()) }

// UnmarshalJSON implements json.Unmarshaler.
func (l *List) UnmarshalJSON(encoded []byte) error {
	var text []byte
	err := json.Unmarshal(encoded, &text)
	*l = ParseList(text)
	return err
}

// Job copies or checks all databases below some folders.
type Job struct {
	Program string   `json:"program"` // the path of sqlite3, or "" if the host has none
	Root    string   `json:"root"`
	Paths   []string `json:"paths"` // the folders to search, relative to Root
	// Copies is an empty folder, in which each sound copy gets the path that its database has below Root.
	// If it is "", the job copies nothing, and checks the databases in place. Nothing may then use them.
	Copies string `json:"copies,omitempty"`
	Spare  int64  `json:"spare,omitempty"` // the disk space, in bytes, that the copies must leave free
	// Thorough also compares the indexes with their tables, which takes far longer.
	Thorough bool `json:"thorough,omitempty"`
	// Known lists the databases that have been sound. Only their damage is a failure, and they count as databases even
	// if it has hit their header. The helper reads this list from its input, because it may not fit into an argument.
	Known List `json:"-"`
	// Digests is Report.Digests of an earlier job. It is in the input too.
	Digests List `json:"-"`
	// Strict treats every database as one that has been sound.
	Strict bool   `json:"strict,omitempty"`
	Carry  *Carry `json:"carry,omitempty"`
	Scrub  *Scrub `json:"scrub,omitempty"`
}

// Folders returns the folders in which the job works, relative to Root.
func (j Job) Folders() []string {
	folders := slices.Clone(j.Paths)
	if j.Carry != nil {
		for _, path := range j.Paths {
			folders = append(folders, filepath.Join(j.Carry.Into, path))
		}
	}
	return folders
}

// Report is the result of a Job. Its findings name only the first few databases.
type Report struct {
	Sound     int       `json:"sound"`               // the number of databases that were copied or checked
	Unchecked []Finding `json:"unchecked,omitempty"` // databases that this sqlite3 can copy, but not fully check
	Broken    []Finding `json:"broken,omitempty"`    // damaged files that have never been sound; they have no copy
	Failed    []Finding `json:"failed,omitempty"`
	Known     List      `json:"known,omitempty"` // all databases that are sound or have been, for the next Job.Known
	// Digests identifies the contents of the small databases that are sound. It is sorted.
	Digests List `json:"digests,omitempty"`
	// SidecarNames is restic.Contents.SidecarNames, for a job that makes copies.
	SidecarNames List `json:"sidecar_names,omitempty"`

	// A job with a Carry sets only the following.
	Kept     int      `json:"kept,omitempty"` // the number of new files and folders
	Warnings []string `json:"warnings,omitempty"`
	// Columns names those that could hold text, after a Scrub. That sets Warnings too.
	Columns []string `json:"columns,omitempty"`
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
	if j.Scrub != nil {
		return j.scrub(ctx)
	}
	if j.Carry != nil {
		return j.carry(ctx), context.Cause(ctx)
	}
	files := find(j.Root, j.Paths) // Its error is ignored, because restic reports what cannot be read.
	if j.Copies != "" {
		r.SidecarNames = files.sidecarNames
	}
	known := slices.DeleteFunc(slices.Sorted(slices.Values(j.Known)), j.isGone)
	databases := append(files.found, known...)
	slices.Sort(databases)
	for _, path := range slices.Compact(databases) {
		_, isKnown := slices.BinarySearch(known, path)
		wasSound := isKnown || j.Strict
		verdict, cause := j.handle(ctx, path, wasSound, &r)
		r.add(verdict, Finding{path, cause}, wasSound)
	}
	slices.Sort(r.Digests)
	return r, context.Cause(ctx)
}

func (r *Report) add(v verdict, f Finding, wasSound bool) {
	list := func(findings *[]Finding) {
		if len(*findings) < maxListed {
			*findings = append(*findings, f)
		}
	}
	switch {
	case v == vanished:
		return
	case v == sound:
		r.Sound++
	case v == soundPages, v == unchecked:
		list(&r.Unchecked)
	case v == damaged && !wasSound:
		list(&r.Broken)
	default:
		list(&r.Failed)
	}
	if wasSound || v == sound || v == soundPages {
		r.Known = append(r.Known, f.Path)
	}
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
// Its input must be Job.Input.
func (j Job) Args() []string {
	text, _ := json.Marshal(j) // Marshal cannot fail for strings and numbers.
	return []string{childmode.SQLiteArgument, string(text)}
}

// Input returns the lists that may not fit into an argument.
func (j Job) Input() []byte {
	text, _ := json.Marshal([]List{j.Known, j.Digests}) // Marshal cannot fail for strings.
	return text
}

func init() { childmode.SQLite.Enter(runAsHelper) }

func runAsHelper() int {
	var j Job
	var r Report
	err := json.Unmarshal([]byte(os.Args[2]), &j)
	unread := json.NewDecoder(os.Stdin).Decode(&[]*List{&j.Known, &j.Digests})
	if err = errors.Join(err, unread); err == nil {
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
