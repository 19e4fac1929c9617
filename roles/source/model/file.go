// This file defines the build file, and selects its jobs and releases for a commit.

package model

import (
	"fmt"
	"slices"
	"strings"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// FileNames are the names of the build file at a repository's root, in the order in which they are tried.
func FileNames() []string { return []string{".forgeyard.yaml", ".forgeyard.yml"} }

// File is a parsed build file. It describes a run, and the events and filters that decide when it is built.
type File struct {
	Run     runs.RunSpec      `json:"-"`
	Only    map[string]Filter `json:"-"`  // the `only` filter of each job, by job name
	On      *Triggers         `json:"on"` // nil selects every branch, tag and pull request
	Release []ReleaseSpec     `json:"release"`
	Git     bool              `json:"git"` // jobs get a .git with history and tags
}

// Triggers selects the events that start a build. `forgeyard build start` ignores it.
type Triggers struct {
	Push        *PushTrigger `json:"push"`
	PullRequest *PullTrigger `json:"pull_request"`
	Schedule    []Schedule   `json:"schedule"`
}

// PushTrigger selects the pushes that start a build. If Branches and Tags are both empty, every ref
// matches. If only Branches is set, no tag matches, and vice versa.
type PushTrigger struct {
	Branches Patterns `json:"branches"`
	Tags     Patterns `json:"tags"`
	Paths    Patterns `json:"paths"`
}

// PullTrigger selects pull requests.
type PullTrigger struct {
	Branches Patterns `json:"branches"` // the target branches
	Paths    Patterns `json:"paths"`
}

// Filter selects the builds in which a job runs or a release is made. Every field that is set must
// match. If both Branches and Tags are set, one of the two is enough.
type Filter struct {
	Events   []Event  `json:"events"`
	Branches Patterns `json:"branches"` // Branches never matches the branch of a pull request, because the pull request's author can give it any name.
	Tags     Patterns `json:"tags"`
	Paths    Patterns `json:"paths"`
}

// ReleaseSpec is one release that a successful build creates.
type ReleaseSpec struct {
	Project string   `json:"project"`
	Files   []string `json:"files"` // outputs, as JOB/NAME
	Only    Filter   `json:"only,omitzero"`
	Promote string   `json:"promote,omitempty"` // a channel of the project
}

// Change describes the push, pull request or other event that a build file's triggers and filters are matched against.
type Change struct {
	Event  Event
	Ref    Ref
	Target string    // the target branch of a pull request
	Paths  *[]string // the changed paths; nil if unknown, in which case every path filter matches
}

func (f Filter) allows(c Change) bool {
	switch {
	case len(f.Events) > 0 && !slices.Contains(f.Events, c.Event):
		return false
	case len(f.Branches)+len(f.Tags) > 0 &&
		(c.Event == PullEvent || !f.Branches.matchRef(branchPrefix, c.Ref.Branch()) && !f.Tags.matchRef(tagPrefix, c.Ref.Tag())):
		return false
	}
	return len(f.Paths) == 0 || c.Paths == nil || slices.ContainsFunc(*c.Paths, f.Paths.matchPath)
}

// refusal explains why the build file's triggers do not match event c. It returns "" if they match.
func (t *Triggers) refusal(c Change) string {
	switch {
	case t == nil || c.Event == ManualEvent || c.Event == ScheduleEvent:
	case c.Event == PullEvent && t.PullRequest == nil:
		return "`on` has no pull_request"
	case c.Event == PullEvent && len(t.PullRequest.Branches) > 0 && !t.PullRequest.Branches.matchRef(branchPrefix, c.Target):
		return "`on.pull_request.branches` does not have the target " + c.Target
	case c.Event == PullEvent && !(Filter{Paths: t.PullRequest.Paths}).allows(c):
		return "no path of `on.pull_request.paths` has changed"
	case c.Event == PullEvent:
	case t.Push == nil:
		return "`on` has no push"
	case !(Filter{Branches: t.Push.Branches, Tags: t.Push.Tags}).allows(c):
		return "`on.push` does not have " + c.Ref.Short()
	case !(Filter{Paths: t.Push.Paths}).allows(c):
		return "no path of `on.push.paths` has changed"
	}
	return ""
}

// Selection is the part of a build file that applies to a change.
type Selection struct {
	Jobs     []runs.JobSpec
	Left     []string // names of the jobs that are filtered out
	Releases []ReleaseSpec
	// Previewable lists, for a pull request, the releases whose files its jobs make. Their own filters do not count.
	Previewable []ReleaseSpec
	Filtered    string // why all jobs were filtered out; "" if any job remains
}

// leftOut returns the jobs that the `only` filter excludes. It also excludes a `when: failure` job, such
// as a deploy job's rollback, if all of its `needs` are excluded. With no `needs` left, that job would
// run after any failure. Its dependents are excluded too, because without it they would always run.
func (f File) leftOut(c Change) map[string]bool {
	jobs, left := map[string]runs.JobSpec{}, map[string]bool{}
	for _, j := range f.Run.Jobs {
		jobs[j.Name] = j
	}
	afterFailure := map[string]bool{} // afterFailure marks those excluded jobs that are meant to run only if another job fails.
	var judge func(name string)
	judge = func(name string) {
		if _, judged := left[name]; judged {
			return
		}
		j := jobs[name]
		left[name] = !f.Only[name].allows(c)
		waits, allLeft, follows := j.Waits(), true, false
		for _, need := range waits {
			judge(need)
			allLeft, follows = allLeft && left[need], follows || afterFailure[need]
		}
		switch j.When {
		case runs.Always:
		case runs.OnFailure:
			afterFailure[name] = left[name] || allLeft && len(waits) > 0
		default:
			afterFailure[name] = follows
		}
		left[name] = left[name] || afterFailure[name]
	}
	for _, j := range f.Run.Jobs {
		judge(j.Name)
	}
	return left
}

// Select returns the jobs and releases that the build file's triggers and filters select for change c. A job still runs if one of its
// `needs` is filtered out. A release is omitted if the job that it depends on is filtered out. A pull request never makes a release.
func (f File) Select(c Change) Selection {
	if why := f.On.refusal(c); why != "" {
		return Selection{Filtered: why}
	}
	var s Selection
	left := f.leftOut(c)
	for _, j := range f.Run.Jobs {
		if left[j.Name] {
			s.Left = append(s.Left, j.Name)
		} else {
			j.Needs = slices.DeleteFunc(slices.Clone(j.Needs), func(need string) bool { return left[need] })
			j.After = slices.DeleteFunc(slices.Clone(j.After), func(need string) bool { return left[need] })
			s.Jobs = append(s.Jobs, j)
		}
	}
	if len(s.Jobs) == 0 {
		s.Filtered = "`only` excludes every job"
		return s
	}
	for _, r := range f.Release {
		incomplete := slices.ContainsFunc(r.Files, func(file string) bool { job, _ := SplitOutput(file); return left[job] })
		if c.Event != PullEvent && r.Only.allows(c) && !incomplete {
			s.Releases = append(s.Releases, r)
		} else if c.Ref.Pull() != 0 && !incomplete {
			s.Previewable = append(s.Previewable, r)
		}
	}
	return s
}

// SplitOutput splits JOB/NAME. A job's name may have slashes, an output's may not.
func SplitOutput(file string) (job, name string) {
	i := strings.LastIndexByte(file, '/')
	return file[:max(i, 0)], file[i+1:]
}

// UsesPaths reports whether Select needs the changed paths.
func (f File) UsesPaths() bool {
	uses := f.On != nil && (f.On.Push != nil && len(f.On.Push.Paths) > 0 || f.On.PullRequest != nil && len(f.On.PullRequest.Paths) > 0)
	for _, only := range f.Only {
		uses = uses || len(only.Paths) > 0
	}
	return uses || slices.ContainsFunc(f.Release, func(r ReleaseSpec) bool { return len(r.Only.Paths) > 0 })
}

// These constants are the limits of a build file.
const (
	MaxReleases  = 16
	MaxSchedules = 16
)

// Validate checks the fields that a build file adds to a run file. The error begins with the field's path.
func (f File) Validate() error {
	for i, j := range f.Run.Jobs {
		if err := f.Only[j.Name].validate(); err != nil {
			return fmt.Errorf("jobs[%d].only.%w", i, err)
		}
	}
	if err := checkGroup(f.Run.Concurrency); err != nil {
		return err
	}
	if err := f.On.validate(); err != nil {
		return fmt.Errorf("on.%w", err)
	}
	if len(f.Release) > MaxReleases {
		return fmt.Errorf("release: %d entries; the limit is %d", len(f.Release), MaxReleases)
	}
	for i, r := range f.Release {
		if err := r.validate(f.Run); err != nil {
			return fmt.Errorf("release[%d].%w", i, err)
		}
	}
	return f.checkReleasePairs()
}

func (t *Triggers) validate() error {
	if t == nil {
		return nil
	}
	if p := t.Push; p != nil {
		if err := (Filter{Branches: p.Branches, Tags: p.Tags, Paths: p.Paths}).validate(); err != nil {
			return fmt.Errorf("push.%w", err)
		}
	}
	if p := t.PullRequest; p != nil {
		if err := (Filter{Branches: p.Branches, Paths: p.Paths}).validate(); err != nil {
			return fmt.Errorf("pull_request.%w", err)
		}
	}
	if len(t.Schedule) > MaxSchedules {
		return fmt.Errorf("schedule: %d entries; the limit is %d", len(t.Schedule), MaxSchedules)
	}
	for i, s := range t.Schedule {
		if err := s.validate(); err != nil {
			return fmt.Errorf("schedule[%d].%w", i, err)
		}
		if slices.ContainsFunc(t.Schedule[:i], func(other Schedule) bool { return other.Name == s.Name }) {
			return fmt.Errorf("schedule[%d].name: two schedules are named %q; give each its own name", i, s.Name)
		}
	}
	return nil
}

func (r ReleaseSpec) validate(run runs.RunSpec) error {
	switch {
	case !channelName.MatchString(r.Project):
		return fmt.Errorf("project: %.80q must be 1 to 64 lower-case letters, digits or any of . _ -", r.Project)
	case r.Promote != "" && !channelName.MatchString(r.Promote):
		return fmt.Errorf("promote: %.80q is not a channel name; write it without the project, like staging", r.Promote)
	case slices.Equal(r.Only.Events, []Event{PullEvent}):
		return fmt.Errorf("only.events: a pull request cannot create a release; write push or tag")
	case len(r.Files) == 0:
		return fmt.Errorf("files: name the outputs to release, like build/app")
	}
	var outputs []string
	for _, j := range run.Jobs {
		for _, o := range j.Outputs {
			outputs = append(outputs, j.Name+"/"+o.Name)
		}
	}
	for i, file := range r.Files {
		if !slices.Contains(outputs, file) {
			return fmt.Errorf("files[%d]: no job has the output %.140q; write JOB/NAME, one of [%.300s]", i, file, strings.Join(outputs, ", "))
		}
	}
	if err := r.Only.validate(); err != nil {
		return fmt.Errorf("only.%w", err)
	}
	return nil
}
