//go:build e2e

// This file tests a team's daily workflow against a real Gitea, with real processes and the CLI.

package builds

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/giteatest"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

const (
	owner    = giteatest.Owner
	patience = 3 * time.Minute
)

// team is a test fixture with a Gitea server and a fleet of one daemon and two agents. The daemon
// rarely polls Gitea, so it notices a push promptly only if the webhook works.
type team struct {
	t     testing.TB
	gitea *giteatest.Server
	fleet *fleet.Fleet
}

func newTeam(t testing.TB, poll string) *team { return newTeamWith(t, poll, fleet.Options{}) }

func newTeamWith(t testing.TB, poll string, o fleet.Options) *team {
	m := &team{t: t, gitea: giteatest.Start(t)}
	dir, err := os.MkdirTemp("", "builds") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	o.Dir, o.Binary, o.Nodes, o.Forges = dir, cmp.Or(o.Binary, scenario.Binary(t)), 1, []string{m.gitea.Forge(poll)}
	m.fleet, err = fleet.Start(t.Context(), o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, m.fleet.Stop(context.Background())) })
	return m
}

// create makes a private repository at Gitea, and a local one to push from.
func (m *team) create(name string) *pushes.Repo {
	m.gitea.Call(owner, http.MethodPost, "/user/repos", giteatest.Object{"name": name, "private": true, "default_branch": "main"}, nil)
	local := pushes.NewRepo(m.t, filepath.Join(m.t.TempDir(), name))
	local.Git("remote", "add", "origin", m.gitea.PushURL(owner, owner+"/"+name))
	return local
}

func (m *team) try(args ...string) (code int, out string) {
	var text bytes.Buffer
	io := cli.IO{Out: &text, Err: &text, Environ: []string{"FORGEYARD_ENDPOINTS=" + m.fleet.Nodes()[0].Endpoint()}}
	return cli.Run(m.t.Context(), io, cli.Deps{}, append(args, "--timeout", patience.String())), text.String()
}

func (m *team) run(args ...string) string {
	m.t.Helper()
	code, out := m.try(args...)
	require.Zero(m.t, code, "forgeyard %s\n%s", strings.Join(args, " "), out)
	return out
}

func (m *team) await(what string, ok func() bool) {
	m.t.Helper()
	for begun := time.Now(); !ok(); <-time.After(50 * time.Millisecond) {
		require.Less(m.t, time.Since(begun), patience, what)
	}
}

// reaches waits for the newest build of ref to be for the given commit and in the given state. It
// fails the test if the build finishes in another state.
func (m *team) reaches(ref, commit string, state model.State) (b model.Build) {
	m.t.Helper()
	m.await(fmt.Sprintf("the build of %s is %s", ref, state), func() bool {
		var l model.BuildList
		require.NoError(m.t, json.Unmarshal([]byte(m.run("build", "list", shop, "--ref="+ref, "-o", "json")), &l))
		b = append(l.Builds, model.Build{})[0]
		return b.Commit == commit && (b.State == state || b.State.Final())
	})
	require.Equal(m.t, state, b.State, b.Reason)
	return b
}

func (m *team) shows(commit, context, state string) {
	m.t.Helper()
	m.await(context+" is "+state, func() bool { return m.gitea.Status(shop, commit, context) == state })
}

// inventory is a job script that prints its variables, and every file with its type, time and content.
const inventory = `
jobs:
  look:
    run: |
      test ! -e slow || sleep 600
      test ! -e broken
      printf '%s\n' "ref $FORGEYARD_REF" "version $FORGEYARD_VERSION" "ci $CI $FORGEYARD_EVENT $FORGEYARD_PULL_REQUEST" >../seen
      find . -name .git -prune -o -type l -printf 'link %P %l\n' -o -type f ! -name '.*' -printf 'file %P %m %Ts ' -exec cat {} \; -exec echo \; | sort >>../seen
      test ! -d .git || echo "git $(git describe --dirty) $FORGEYARD_DESCRIBE $(git rev-list --count HEAD)" >>../seen
      mv ../seen seen; cat seen
    outputs: [{name: seen, path: seen}]
release: {project: shop, files: look/seen, only: {tags: "v*"}, promote: stable}
`

func (m *team) sees(b model.Build, lines ...string) {
	m.t.Helper()
	seen := slices.DeleteFunc(strings.Split(m.run("run", "logs", b.Run, "look"), "\n"), func(line string) bool {
		return !slices.Contains([]string{"ref", "version", "ci", "file", "link", "git"}, strings.Split(line, " ")[0])
	})
	require.ElementsMatch(m.t, lines, seen)
}

func file(name, mode, content string) string {
	return fmt.Sprintf("file %s %s %d %s", name, mode, pushes.CommitTime, content)
}

func TestDailyBuildWorkflowWorksAgainstARealGitea(t *testing.T) {
	t.Parallel()
	m := newTeam(t, "1h")
	repo, lib := m.create("shop"), m.create("lib")
	libCommit := lib.Commit(trunk, "", pushes.Files{"lib.c": "lib"})
	lib.Git("push", "origin", "main")
	first := repo.Commit(trunk, "", pushes.Files{
		buildFile: inventory, "app/a b.txt": "$Format:%H$", "run.sh": pushes.Executable("x"), "latest": pushes.Link("app"), "passwd": pushes.Link("/etc/passwd"),
		".gitattributes": "run.sh export-ignore\n*.txt export-subst ident", "lib": pushes.Submodule(libCommit),
		".gitmodules": "[submodule \"lib\"]\npath = lib\nurl = git@127.0.0.1:acme/lib.git\n",
	})
	tree := []string{file("app/a b.txt", "644", "$Format:%H$"), file("run.sh", "755", "x"), "link latest app", file("lib/lib.c", "644", "lib")}
	repo.Git("push", "origin", "main", "main:refs/heads/old")

	code, out := m.try("repo", "add", "work", "acme/missing")
	require.Equal(t, 1, code)
	require.Contains(t, out, "FY-SRC-003")
	require.Contains(t, m.run("repo", "add", "work", shop, "--submodule", "acme/lib", "--release", "v*=shop/stable"), "tag:v*=shop/stable")
	m.run("repo", "add", "work", shop)
	_, out = m.try("repo", "add", "work", "Acme/Shop")
	require.Contains(t, out, "FY-SRC-004", "Gitea takes it for the same repository")
	var hooks []struct{ ID int }
	m.gitea.Call(owner, http.MethodGet, "/repos/acme/shop/hooks", nil, &hooks)
	require.Len(t, hooks, 1)

	b := m.reaches("main", first, model.Succeeded)
	m.sees(b, append(tree, "ref refs/heads/main", "version main.1-"+first[:7], "ci true push ")...)
	m.shows(first, "forgeyard/push/look", "success")
	require.Contains(t, m.run("build", "show", shop+"#1"), `the link "passwd" is left out`)
	require.Contains(t, m.run("build", "why", shop, "old"), "before the repository was added")

	t.Log("a tag, with history; the webhook is a form from now on")
	m.gitea.Call(owner, http.MethodPatch, fmt.Sprint("/repos/acme/shop/hooks/", hooks[0].ID), giteatest.Object{
		"config": giteatest.Object{"content_type": "form"}, "events": []string{"push", "delete", "pull_request"},
	}, nil)
	tagged := repo.Commit("refs/heads/release", first, pushes.Files{buildFile: inventory + "git: true", "passwd": pushes.Link("app")})
	repo.Git("tag", "--annotate", "--message", "the first", "v1.0.0", tagged)
	repo.Git("push", "origin", "v1.0.0")
	m.sees(m.reaches("v1.0.0", tagged, model.Succeeded), append(tree, "ref refs/tags/v1.0.0", "version 1.0.0", "ci true tag ", "link passwd app", "git v1.0.0 v1.0.0 2")...)
	m.await("the promotion", func() bool { return strings.Contains(m.run("release", "channel", "list"), "1.0.0") })

	t.Log("a hostile name, a force-push and a deleted branch")
	const hostile = "refs/heads/-x/$(id)"
	slow := repo.Commit(hostile, first, pushes.Files{"slow": ""})
	repo.Git("push", "origin", hostile)
	m.reaches(hostile, slow, model.Running)
	forced := repo.Commit(hostile, first, pushes.Files{"new": "1"})
	repo.Git("push", "--force", "origin", hostile)
	m.sees(m.reaches(hostile, forced, model.Succeeded), append(tree, file("new", "644", "1"), "ref "+hostile, "version x-id.4-"+forced[:7], "ci true push ")...)
	m.shows(slow, "forgeyard/push", "error")
	slow = repo.Commit(hostile, forced, pushes.Files{"slow": ""})
	repo.Git("push", "origin", hostile)
	m.reaches(hostile, slow, model.Running)
	repo.Git("push", "origin", ":"+hostile)
	require.Equal(t, "its ref was deleted", m.reaches(hostile, slow, model.Superseded).Reason)

	t.Log("branch protection")
	m.gitea.Call(owner, http.MethodPost, "/repos/acme/shop/branch_protections", giteatest.Object{
		"rule_name": "main", "enable_status_check": true, "status_check_contexts": []string{"forgeyard/pull_request"}, "block_admin_merge_override": true,
	}, nil)
	broken := repo.Commit("refs/heads/fix", first, pushes.Files{"broken": ""})
	repo.Git("push", "origin", "fix")
	m.gitea.Call(owner, http.MethodPost, "/repos/acme/shop/pulls", giteatest.Object{"title": "Fix", "head": "fix", "base": "main"}, nil)
	m.reaches("pull/1", broken, model.Failed)
	m.shows(broken, "forgeyard/pull_request", "failure")
	merge := func() (int, []byte) {
		return m.gitea.Try(owner, http.MethodPost, "/repos/acme/shop/pulls/1/merge", giteatest.Object{"Do": "fast-forward-only"})
	}
	m.await("the merge is refused for its checks", func() bool { _, body := merge(); return bytes.Contains(bytes.ToLower(body), []byte("status checks")) })
	fixed := repo.Commit("refs/heads/fix", first, pushes.Files{"fixed": "1"})
	repo.Git("push", "--force", "origin", "fix")
	m.reaches("pull/1", fixed, model.Succeeded)
	m.await("the merge", func() bool { status, _ := merge(); return status == http.StatusOK })
	m.reaches("main", fixed, model.Succeeded)

	t.Log("a fork, and a reader's pull request without one")
	m.run("agents", "pool", "agent-2", "forks")
	m.run("repo", "set", shop, "--fork-pool", "forks")
	m.gitea.AddUser("reader")
	m.gitea.Call(owner, http.MethodPut, "/repos/acme/shop/collaborators/reader", giteatest.Object{"permission": "read"}, nil)
	m.gitea.Call("reader", http.MethodPost, "/repos/acme/shop/forks", giteatest.Object{}, nil)
	forked := repo.Commit("refs/heads/idea", fixed, pushes.Files{"idea": "1"})
	repo.Git("push", m.gitea.PushURL("reader", "reader/shop"), "idea")
	m.gitea.Call("reader", http.MethodPost, "/repos/acme/shop/pulls", giteatest.Object{"title": "Idea", "head": "reader:idea", "base": "main"}, nil)
	b = m.reaches("pull/2", forked, model.Waiting)
	for _, topic := range []string{"a", "b"} { // Open two more pull requests, so that one is on the second page of Gitea's list.
		repo.Commit("refs/heads/agit", fixed, pushes.Files{topic: ""})
		repo.Git("push", m.gitea.PushURL("reader", shop), "agit:refs/for/main/"+topic)
	}
	m.reaches("pull/4", repo.Git("rev-parse", "agit"), model.Waiting)
	require.Contains(t, m.run("build", "why", shop, "pull/2"), "waits for approval")
	m.run("build", "approve", b.ID, "--wait")
	b = m.reaches("pull/2", forked, model.Succeeded)
	m.sees(b, append(tree, file("fixed", "644", "1"), file("idea", "644", "1"), "ref refs/pull/2/head", fmt.Sprintf("version pull-2.%d-%.7s", b.Number, forked), "ci true pull_request 2")...)
	require.Contains(t, m.run("run", "show", b.Run), "agent-2")
	m.shows(forked, "forgeyard/pull_request", "success")

	t.Log("a pull request that was filtered out gets a protected target")
	stacked := repo.Commit("refs/heads/stacked", fixed, pushes.Files{buildFile: inventory + "on: {pull_request: {branches: [main]}}", "broken": ""})
	repo.Git("push", "origin", "stacked")
	m.gitea.Call(owner, http.MethodPost, "/repos/acme/shop/pulls", giteatest.Object{"title": "Stacked", "head": "stacked", "base": "old"}, nil)
	m.reaches("pull/5", stacked, model.Filtered)
	m.shows(stacked, "forgeyard/pull_request", "success")
	m.gitea.Call(owner, http.MethodPatch, "/repos/acme/shop/pulls/5", giteatest.Object{"base": "main"}, nil)
	m.shows(stacked, "forgeyard/pull_request", "failure")

	require.Contains(t, m.run("build", "start", shop, "old", "--wait"), "manual")
	m.run("repo", "remove", shop, "--yes")
	m.shows(repo.Git("rev-parse", "agit"), "forgeyard/pull_request", "error")
	require.Contains(t, m.run("audit", "list"), "build.approve")
	token, err := os.ReadFile(m.gitea.TokenFile)
	require.NoError(t, err)
	log, err := os.ReadFile(m.fleet.Nodes()[0].LogFile())
	require.NoError(t, err)
	require.NotContains(t, string(log), strings.TrimSpace(string(token)))
}
