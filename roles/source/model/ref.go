// This file defines Git refs, and derives the version that a build of each ref releases.

package model

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// Ref is the full name of a branch, a tag or a pull request's head. It is untrusted text.
type Ref string

const (
	branchPrefix = "refs/heads/"
	tagPrefix    = "refs/tags/"
	pullPrefix   = "refs/pull/"
)

// BranchRef returns the ref of a branch.
func BranchRef(name string) Ref { return Ref(branchPrefix + name) }

// TagRef returns the ref of a tag.
func TagRef(name string) Ref { return Ref(tagPrefix + name) }

// PullRef returns the ref of a pull request's head.
func PullRef(number int64) Ref { return Ref(fmt.Sprintf("%s%d/head", pullPrefix, number)) }

// Branch returns the branch's name, or "" if the ref is not a branch.
func (r Ref) Branch() string { return r.below(branchPrefix) }

// Tag returns the tag's name, or "" if the ref is not a tag.
func (r Ref) Tag() string { return r.below(tagPrefix) }

// Pull returns the pull request's number, or 0 if the ref is not a pull request.
func (r Ref) Pull() int64 {
	n, _ := strconv.ParseInt(strings.TrimSuffix(r.below(pullPrefix), "/head"), 10, 64)
	return n
}

var mergeQueue = regexp.MustCompile(`^gh-readonly-queue/(.+)/(?:pr-([0-9]+)-)?[^/]+$`)

// MergeQueue returns the pull request that is being tested if the ref is a branch of GitHub's merge queue. It returns nil for any other ref.
func (r Ref) MergeQueue() *PullRequest {
	m := mergeQueue.FindStringSubmatch(r.Branch())
	if m == nil {
		return nil
	}
	number, _ := strconv.ParseInt(m[2], 10, 64) // The number stays 0 if the branch's name contains no pull request number.
	return &PullRequest{Number: number, Title: "merge queue of " + m[1], Branch: r.Branch(), Target: m[1]}
}

func (r Ref) below(prefix string) string {
	if name, ok := strings.CutPrefix(string(r), prefix); ok {
		return name
	}
	return ""
}

// Short is the ref as people write it: main, v1.4.0 or pull/7.
func (r Ref) Short() string {
	if n := r.Pull(); n != 0 {
		return fmt.Sprintf("pull/%d", n)
	}
	return cmp.Or(r.Branch(), r.Tag(), string(r))
}

// Event returns the kind of build event that a change of this ref causes.
func (r Ref) Event() Event {
	switch {
	case r.Pull() != 0, r.MergeQueue() != nil:
		return PullEvent
	case r.Tag() != "":
		return TagEvent
	}
	return PushEvent
}

// RefsNamed returns the full Git refs that a short name may stand for, most likely first.
func RefsNamed(name string) []Ref {
	if strings.HasPrefix(name, "refs/") {
		return []Ref{Ref(name)}
	}
	refs := []Ref{BranchRef(name), TagRef(name)}
	if n, err := strconv.ParseInt(strings.TrimPrefix(name, "pull/"), 10, 64); err == nil && strings.HasPrefix(name, "pull/") {
		refs = append(refs, PullRef(n))
	}
	return refs
}

// ShortCommit abbreviates a commit's id.
func ShortCommit(commit string) string { return commit[:min(7, len(commit))] }

var (
	notInSlug    = regexp.MustCompile(`[^a-z0-9]+`)
	notInVersion = regexp.MustCompile(`[^A-Za-z0-9._+-]+`)
	leadingV     = regexp.MustCompile(`^[vV]([0-9])`)
	digits       = regexp.MustCompile(`[0-9]+`)
)

// Version returns the version under which build number n of a commit is released. For a tag, that is its name without the
// leading v. Otherwise it is SLUG.N-SHORTSHA.
func (r Ref) Version(n int64, commit string) string {
	if tag := strings.TrimLeft(notInVersion.ReplaceAllString(leadingV.ReplaceAllString(r.Tag(), "$1"), "-"), "._+-"); tag != "" {
		return tag[:min(len(tag), 128)]
	}
	slug := notInSlug.ReplaceAllString(strings.ToLower(r.Short()), "-")
	slug = strings.Trim(slug[:min(len(slug), 63)], "-")
	return fmt.Sprintf("%s.%d-%s", cmp.Or(slug, "build"), n, ShortCommit(commit))
}

// TagRank returns a key that sorts tags in version order: 1.9 is below 1.10, and 1.0-rc.1 below 1.0. It is "" for a ref
// that is not a tag, and for a tag without a number.
func (r Ref) TagRank() string {
	start := digits.FindStringIndex(r.Tag())
	if start == nil {
		return ""
	}
	version, _, _ := strings.Cut(r.Tag()[start[0]:], "+")
	end := strings.IndexFunc(version+"-", func(c rune) bool { return c != '.' && (c < '0' || c > '9') })
	core, suffix := strings.TrimRight(version[:end], "."), version[end:]
	for strings.HasSuffix(core, ".0") { // Strip trailing zeros, so that 1.4 and 1.4.0 rank equally.
		core = strings.TrimSuffix(core, ".0")
	}
	// Append "!" for a pre-release and "," for a final version. Because "!" < "," < ".", 1.4-rc1 sorts before 1.4, which sorts before 1.4.1.
	if suffix == "" {
		suffix = ","
	} else {
		suffix = "!" + strings.TrimPrefix(suffix, "-")
	}
	return digits.ReplaceAllStringFunc(core+suffix, func(n string) string {
		n = strings.TrimLeft(n, "0")
		return fmt.Sprintf("%03d%s", len(n), n)
	})
}
