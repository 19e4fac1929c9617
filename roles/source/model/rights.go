// This file defines what the builds of a repository may do. Only an operator sets these rights, and the build file cannot.

package model

import (
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/bmatcuk/doublestar/v4"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Rights defines which agents, secrets and submodules a repository's builds may use, and which releases they may create.
type Rights struct {
	Labels     []string       `json:"labels"`              // the agent labels that are added to every job
	Queue      string         `json:"queue,omitempty"`     // "" means the default queue
	Pool       string         `json:"pool,omitempty"`      // the pool of agents; "" means those without a pool
	ForkPool   string         `json:"fork_pool,omitempty"` // the pool for pull requests from forks; if "", they are not built
	Secrets    []SecretRight  `json:"secrets"`
	Submodules []string       `json:"submodules"` // the repositories on the same forge that builds may fetch as submodules
	Releases   []ReleaseRight `json:"releases"`
	// Previews names the project in which each pull request gets a preview, unless it is from a fork.
	Previews string `json:"previews,omitempty"`
	// PreferTrusted restricts the jobs that build a release to trusted agents, provided that a suitable
	// trusted agent exists. It is false for repositories that were added before feature version 5.
	PreferTrusted bool `json:"prefer_trusted,omitempty"`
	// RequireTrusted makes the jobs that build a release wait for a trusted agent, even if no suitable one exists.
	RequireTrusted bool `json:"require_trusted,omitempty"`
}

// SecretRight allows the builds of some refs to use secrets.
type SecretRight struct {
	Refs  RefPattern `json:"refs"`
	Names []string   `json:"names,omitempty"` // the names of the secrets; empty means all
}

// ReleaseRight lets the builds of some refs create releases of a project, and promote them to a channel.
type ReleaseRight struct {
	Refs    RefPattern `json:"refs"`
	Project string     `json:"project"`
	Channel string     `json:"channel,omitempty"` // the channel that the builds may promote to; "" allows none
}

// DefaultRights are the permissions of a new repository. No ref may create releases, and only the default branch gets secrets.
func DefaultRights() Rights {
	return Rights{Labels: []string{}, Secrets: []SecretRight{{Refs: DefaultBranch}}, Submodules: []string{}, Releases: []ReleaseRight{}, PreferTrusted: true}
}

// RightsRequest changes rights. A field that is left out keeps its value.
type RightsRequest struct {
	Labels     *[]string       `json:"labels,omitempty"`
	Queue      *string         `json:"queue,omitempty"`
	Pool       *string         `json:"pool,omitempty"`
	ForkPool   *string         `json:"fork_pool,omitempty"`
	Secrets    *[]SecretRight  `json:"secrets,omitempty"`
	Submodules *[]string       `json:"submodules,omitempty"`
	Releases   *[]ReleaseRight `json:"releases,omitempty"`
	Previews   *string         `json:"previews,omitempty"`

	RequireTrusted *bool `json:"require_trusted,omitempty"`
	// Add makes the lists extend the repository's, instead of replacing them.
	Add bool `json:"add,omitempty"`
}

// Resolve returns a request without Add that has the same effect on the present rights.
func (r RightsRequest) Resolve(present Rights) RightsRequest {
	if r.Add {
		r.Labels, r.Secrets = extend(present.Labels, r.Labels), extend(present.Secrets, r.Secrets)
		r.Submodules, r.Releases = extend(present.Submodules, r.Submodules), extend(present.Releases, r.Releases)
		r.Add = false
	}
	return r
}

// extend returns present with the entries of added that it lacks, or nil if added is nil.
func extend[T any](present []T, added *[]T) *[]T {
	if added == nil {
		return nil
	}
	all := append([]T{}, present...)
	for _, entry := range *added {
		if !slices.ContainsFunc(all, func(other T) bool { return reflect.DeepEqual(other, entry) }) {
			all = append(all, entry)
		}
	}
	return &all
}

// RefPattern selects branches ("branch:release/*"), tags ("tag:v*"), or the default branch. A pattern never matches both branches and tags,
// because otherwise anyone who may push a branch could name it like a protected tag. No pattern matches a pull request or a merge queue.
type RefPattern string

// DefaultBranch selects the branch that the forge calls the default.
const DefaultBranch RefPattern = "default-branch"

var looksLikeTag = regexp.MustCompile(`^([vV][0-9*?\[]|[0-9])`)

// ParseRefPattern parses a user's pattern for branches or tags. Without the prefix "branch:" or "tag:",
// a pattern matches tags if it begins like a version (v*, v1.*, 2.*). Otherwise it matches branches.
func ParseRefPattern(text string) RefPattern {
	switch ref := Ref(text); {
	case RefPattern(text) == DefaultBranch, strings.HasPrefix(text, "branch:"), strings.HasPrefix(text, "tag:"):
		return RefPattern(text)
	case ref.Branch() != "":
		return RefPattern("branch:" + ref.Branch())
	case ref.Tag() != "":
		return RefPattern("tag:" + ref.Tag())
	case looksLikeTag.MatchString(text):
		return RefPattern("tag:" + text)
	}
	return RefPattern("branch:" + text)
}

// Matches reports whether the pattern selects the ref of a repository with this default branch.
func (p RefPattern) Matches(ref Ref, defaultBranch string) bool {
	switch kind, pattern, _ := strings.Cut(string(p), ":"); kind {
	case "branch":
		return matches(pattern, ref.Branch()) && ref.MergeQueue() == nil
	case "tag":
		return matches(pattern, ref.Tag())
	}
	return p == DefaultBranch && defaultBranch != "" && ref.Branch() == defaultBranch
}

// matches reports whether name is not empty and matches a glob pattern. Only ** matches across a slash.
func matches(pattern, name string) bool {
	return name != "" && doublestar.MatchUnvalidated(pattern, name)
}

func (p RefPattern) check() error {
	kind, pattern, _ := strings.Cut(string(p), ":")
	printable := runs.ValidateName("pattern", pattern) == nil
	if p == DefaultBranch || (kind == "branch" || kind == "tag") && printable && doublestar.ValidatePattern(pattern) {
		return nil
	}
	return ErrInvalid.Because("%.80q is not a valid ref pattern", string(p)).Hinted("write branch:main, branch:release/*, tag:v* or %s", DefaultBranch)
}

// SecretsOf returns whether builds of the ref have a right to secrets, and a function that reports whether they may use
// a given secret.
func (r Rights) SecretsOf(ref Ref, defaultBranch string) (some bool, may func(name string) bool) {
	held := slices.DeleteFunc(slices.Clone(r.Secrets), func(s SecretRight) bool { return !s.Refs.Matches(ref, defaultBranch) })
	return len(held) > 0, func(name string) bool {
		return slices.ContainsFunc(held, func(s SecretRight) bool { return len(s.Names) == 0 || slices.Contains(s.Names, name) })
	}
}

// MayRelease reports whether builds of the ref may release the project and, unless channel is "", promote to it.
func (r Rights) MayRelease(ref Ref, defaultBranch, project, channel string) bool {
	return slices.ContainsFunc(r.Releases, func(x ReleaseRight) bool {
		return x.Project == project && (channel == "" || x.Channel == channel) && x.Refs.Matches(ref, defaultBranch)
	})
}

var (
	repositoryName = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9._-]*(/[A-Za-z0-9_.][A-Za-z0-9._-]*)*$`)
	channelName    = lazyregexp.New(`^[a-z0-9][a-z0-9._-]{0,63}$`) // also used for project names
)

// CheckRepositoryName checks a name that becomes part of a URL or a path at the forge.
func CheckRepositoryName(name string) error {
	dots := slices.ContainsFunc(strings.Split(name, "/"), func(part string) bool { return part == "." || part == ".." })
	if len(name) > 100 || !repositoryName.MatchString(name) || dots || strings.HasSuffix(name, ".git") {
		return ErrInvalid.Because("%.120q is not a repository's name", name).
			Hinted("write it as the forge does, like acme/shop, without a URL and without .git")
	}
	return nil
}

// maxRights is the maximum length of each list in a RightsRequest.
const maxRights = 64

// Check returns an error if the request is invalid.
func (r RightsRequest) Check() error {
	if r.Labels != nil {
		if err := runs.ValidateLabels(*r.Labels); err != nil {
			return ErrInvalid.Because("%v", err).Hinted("write labels like os=linux")
		}
	}
	if r.Queue != nil && *r.Queue != "" && !runs.IsPlain(*r.Queue, runs.MaxQueue) {
		return ErrInvalid.Because("%.80q is not a queue's name", *r.Queue).Hinted("use letters, digits and any of . _ - / : =")
	}
	for _, pool := range []*string{r.Pool, r.ForkPool} {
		if pool != nil && *pool != "" && !runs.ValidPool(*pool) {
			return ErrInvalid.Because("%.80q is not a pool's name", *pool).Hinted("%s", runs.PoolNameRule)
		}
	}
	if r.Previews != nil && *r.Previews != "" && !channelName.MatchString(*r.Previews) {
		return ErrInvalid.Because("%.80q is not a project", *r.Previews).Hinted("write it in lower case, like shop")
	}
	secrets, releases, submodules := listOf(r.Secrets), listOf(r.Releases), listOf(r.Submodules)
	if max(len(secrets), len(releases), len(submodules)) > maxRights {
		return ErrInvalid.Because("a list of rights may have at most %d entries", maxRights).Hinted("use patterns such as branch:release/*")
	}
	for _, s := range secrets {
		if err := s.Refs.check(); err != nil {
			return err
		}
		if slices.ContainsFunc(s.Names, func(name string) bool { return !runs.ValidSecretName(name) }) {
			return ErrInvalid.Because("a secret that is granted to %s has an invalid name", s.Refs).
				Hinted("give only names, such as NPM_TOKEN; the values belong in the agent's --secrets-dir")
		}
	}
	for _, x := range releases {
		if err := x.Refs.check(); err != nil {
			return err
		}
		if !channelName.MatchString(x.Project) || x.Channel != "" && !channelName.MatchString(x.Channel) {
			return ErrInvalid.Because("%.140q is not a project or a channel", x.Project+"/"+x.Channel).Hinted("write it in lower case, like shop/staging")
		}
	}
	for _, name := range submodules {
		if err := CheckRepositoryName(name); err != nil {
			return err
		}
	}
	return nil
}

func listOf[T any](list *[]T) []T {
	if list == nil {
		return nil
	}
	return *list
}
