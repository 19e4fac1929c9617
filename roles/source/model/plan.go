// This file defines the plan that a build resolves to, and the variables of its jobs.

package model

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// Plan describes the run and the releases of a build. It is derived from the build file and the repository's permissions.
type Plan struct {
	Run         runs.RunSpec     `json:"run"` // the run, without its source tree
	Confinement runs.Confinement `json:"confinement"`
	Git         bool             `json:"git,omitempty"`
	Submodules  []string         `json:"submodules,omitempty"`
	Releases    []ReleaseSpec    `json:"releases,omitempty"`
	Preview     *ReleaseSpec     `json:"preview,omitempty"` // the release that the pull request's preview runs
	Version     string           `json:"version,omitempty"` // the version of the releases; if "", it is derived from the build's ref
}

// NewPlan applies a repository's permissions to the selected part of a build file. The warnings list
// what the file requested but was denied. `describe` is the output of `git describe` for the commit.
func NewPlan(b Build, describe string, f File, s Selection, rights Rights, defaultBranch string) (p Plan, warnings []string) {
	someSecrets, maySecret := rights.SecretsOf(b.Ref, defaultBranch)
	p = Plan{
		Run:         runs.RunSpec{Name: fmt.Sprintf("%s#%d", b.Repository, b.Number), Queue: rights.Queue},
		Confinement: runs.Confinement{Pool: rights.Pool, NoSecrets: !someSecrets},
		Git:         f.Git, Submodules: rights.Submodules,
	}
	// Each ref has its own caches, which start as a copy of the default branch's. A pull request from a
	// fork shares neither caches nor concurrency groups.
	c, scope := &p.Confinement, func(ref Ref) string { return "repository:" + b.Repository + " " + string(ref) }
	c.CacheScope, c.GroupScope = scope(b.Ref), scope("")
	if main := BranchRef(defaultBranch); b.PullRequest != nil && b.PullRequest.Fork {
		c.Pool, c.GroupScope = rights.ForkPool, scope(b.Ref)
		// Give a fork's build a fallback cache scope that holds no caches. An agent treats a build with no
		// fallback as a build of the default branch, which may evict that branch's caches.
		c.CacheFallback = scope("")
	} else if b.Ref != main {
		c.CacheFallback = scope(main)
	}
	// Put unprivileged refs in a separate namespace of concurrency groups. A ref is unprivileged if it is not the default branch, and
	// may neither use secrets nor make releases. Otherwise any branch could cancel or block a deploy job by using the same group name.
	mayRelease := slices.ContainsFunc(rights.Releases, func(r ReleaseRight) bool { return r.Refs.Matches(b.Ref, defaultBranch) })
	if c.GroupScope == scope("") && !someSecrets && !mayRelease && b.Ref != BranchRef(defaultBranch) {
		c.GroupScope = scope("without rights")
	}
	warnings = f.Warnings()
	if f.Run.Queue != "" && f.Run.Queue != cmp.Or(rights.Queue, runs.DefaultQueue) {
		warnings = append(warnings, "the file's queue is ignored; set it with: forgeyard repo set REPOSITORY --queue QUEUE")
	}
	variables, withheld := b.variables(describe), map[string]bool{}
	if group := f.Run.Concurrency; group != nil {
		p.Run.Concurrency = &runs.Concurrency{Group: expandGroup(group.Group, variables), Cancel: group.Cancel}
	}
	for _, j := range s.Jobs {
		own := j.Env
		j.Env = map[string]string{"CI": "true"}
		maps.Copy(j.Env, own)
		maps.Copy(j.Env, variables)
		j.Labels = slices.Concat(j.Labels, rights.Labels)
		j.Secrets = slices.DeleteFunc(slices.Clone(j.Secrets), func(name string) bool {
			if !maySecret(name) {
				withheld[name] = true
			}
			return withheld[name]
		})
		p.Run.Jobs = append(p.Run.Jobs, j)
	}
	if len(withheld) > 0 {
		warnings = append(warnings, fmt.Sprintf("%s has no right to the secrets %.300s; its jobs run without them",
			b.Ref.Short(), strings.Join(slices.Sorted(maps.Keys(withheld)), ", ")))
	}
	for _, r := range s.Releases {
		if rights.MayRelease(b.Ref, defaultBranch, r.Project, r.Promote) {
			p.Releases = append(p.Releases, r)
		} else {
			warnings = append(warnings, r.NoRight(b.Ref))
		}
	}
	if rights.Previews != "" && b.Ref.Pull() != 0 && b.PullRequest != nil && !b.PullRequest.Fork {
		if i := slices.IndexFunc(s.Previewable,
			func(r ReleaseSpec) bool { return r.Project == rights.Previews }); i >= 0 {
			p.Preview = &ReleaseSpec{Project: rights.Previews, Files: s.Previewable[i].Files}
		} else {
			warnings = append(warnings, fmt.Sprintf("this pull request gets no preview, because it runs no jobs that "+
				"make the files of a release of %s", rights.Previews))
		}
	}
	return p, warnings
}

// expandGroup substitutes the build's variables into the name of a concurrency group. A name that gets too long is truncated, and ends with its hash.
func expandGroup(name string, variables map[string]string) string {
	name = strings.ToValidUTF8(cmp.Or(os.Expand(name, func(v string) string { return variables[v] }), name), "?")
	if len(name) > runs.MaxName {
		sum := sha256.Sum256([]byte(name))
		return fmt.Sprintf("%s-%x", strings.ToValidUTF8(name[:runs.MaxName-17], ""), sum[:8])
	}
	return name
}

// checkGroup refuses a concurrency group whose name uses an unknown variable. The variable would be empty, so all refs would share one group.
func checkGroup(c *runs.Concurrency) (err error) {
	if c == nil {
		return nil
	}
	known := Build{}.variables("")
	os.Expand(c.Group, func(v string) string {
		if _, ok := known[v]; !ok {
			err = fmt.Errorf("concurrency.group: %.40q is not a build variable; write it like ci-$FORGEYARD_REF", v)
		}
		return ""
	})
	return err
}

// NoRight returns the error message for a ref whose builds are not allowed to create this release.
// The advice leaves the refs to the operator, because anyone who may push can make a branch ask for the right.
func (r ReleaseSpec) NoRight(ref Ref) string {
	return fmt.Sprintf("%s has no right to release to %s; grant it to later builds with: "+
		"forgeyard repo set REPOSITORY --add --release REFS=%[2]s",
		ref.Short(), strings.TrimSuffix(r.Project+"/"+r.Promote, "/"))
}

// variables returns the environment variables that describe the build to its jobs. The name of a Git
// ref is untrusted, and these variables are the only way in which a job receives it.
func (b Build) variables(describe string) map[string]string {
	branch, pull := b.Ref.Branch(), ""
	if b.PullRequest != nil {
		branch, pull = b.PullRequest.Branch, strconv.FormatInt(b.PullRequest.Number, 10)
	}
	return map[string]string{
		"FORGEYARD_REPO": b.Repository, "FORGEYARD_COMMIT": b.Commit, "FORGEYARD_REF": string(b.Ref), "FORGEYARD_BRANCH": branch,
		"FORGEYARD_TAG": b.Ref.Tag(), "FORGEYARD_EVENT": string(b.Event), "FORGEYARD_PULL_REQUEST": pull, "FORGEYARD_SCHEDULE": b.Schedule,
		"FORGEYARD_BUILD": strconv.FormatInt(b.Number, 10), "FORGEYARD_DESCRIBE": describe, "FORGEYARD_VERSION": b.Ref.Version(b.Number, b.Commit),
	}
}
