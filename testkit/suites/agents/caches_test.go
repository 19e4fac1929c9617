//go:build e2e

// This file tests that caches persist between jobs, have one user at a time and a size limit, and are protected from
// pull requests.

package agents

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/giteatest"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
)

func TestJobCachesAreKeptIsolatedAndBounded(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for name, test := range map[string]func(*testing.T, *site){
		"kept": kept, "two at once": twoAtOnce, "bound": bound, "sources": sources, "killed": killed, "TMPDIR": shortTemp, "short secrets": shortSecrets,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, s)
		})
	}
}

func kept(t *testing.T, s *site) {
	const caches = "cache: [~/go/pkg/mod, node_modules]\n"
	a := s.agent(t, "kept")
	log := s.fails(t, a, caches+`run: pwd >node_modules/where; touch other ~/other; cd ~/go/pkg/mod; mkdir m; echo x >m/f; chmod -R a-w ..; false`)
	require.Contains(t, log, "== cache node_modules: empty\n")
	a.stop(t)
	a.start(t)
	log = s.succeeds(t, a, caches+`
outputs: [{name: o, path: node_modules}]
run: test "$(cat node_modules/where)" = "$(pwd)"; test -s ~/go/pkg/mod/m/f -a ! -e other -a ! -e ~/other; chmod -R u+w ~/go`)
	require.Contains(t, log, "== cache node_modules: restored, 8.0 KiB\n")
	s.cli(t, "run", "exec", "--label", a.name, "--cache", "node_modules", "--", "test", "-s", "node_modules/where")
}

func twoAtOnce(t *testing.T, s *site) {
	a := s.agent(t, "two")
	s.succeeds(t, a, "cache: [c]\nrun: echo warm >c/log")
	pair := func(first, second string) (logs [2]string) {
		var ids, files [2]string
		for i, name := range []string{first, second} {
			ids[i] = s.submit(t, a, fmt.Sprintf("cache: [c]\nrun: echo %s >>c/log; touch %[1]s; until test -e go; do sleep 0.05; done; echo saw $(cat c/log).", name))
			files[i] = a.awaitFile(t, name)
		}
		for i := range ids {
			write(t, filepath.Join(filepath.Dir(files[i]), "go"), "")
			logs[i] = regexp.MustCompile(`saw .*\.`).FindString(s.ends(t, ids[i], "succeeded"))
		}
		return logs
	}
	require.Equal(t, [2]string{"saw warm a.", "saw b."}, pair("a", "b"))
	require.Equal(t, [2]string{"saw warm a x.", "saw b y."}, pair("x", "y"))
}

func bound(t *testing.T, s *site) {
	a := s.agent(t, "bound", "--max-cache", "1MB")
	fill := func(name string, bytes int) string {
		return s.succeeds(t, a, fmt.Sprintf("cache: [%s]\nrun: head -c %d /dev/zero >%[1]s/f", name, bytes))
	}
	fill("a", 400_000)
	fill("b", 400_000)
	require.Contains(t, fill("a", 400_000), "cache a: restored")
	fill("c", 400_000)
	require.Contains(t, fill("huge", 2_000_000), "the cache huge is not kept: there is no room")
	left, err := filepath.Glob(filepath.Join(a.dir, "data", "*", "*", "f"))
	require.NoError(t, err)
	require.Len(t, left, 2)
	require.Regexp(t, "cache a: restored.*\n.*cache b: empty\n.*cache c: restored", s.succeeds(t, a, "cache: [a, b, c]\nrun: 'true'"))

	a.stop(t)
	a.args = append(a.args, "--max-cache", "0")
	a.start(t)
	require.Contains(t, fill("a", 1), "cache a: empty, and will not be kept")
	stored, err := os.ReadDir(filepath.Join(a.dir, "data", "cache"))
	require.NoError(t, err)
	require.Empty(t, stored)
}

func sources(t *testing.T, s *site) {
	a, source := s.agent(t, "sources"), t.TempDir()
	s.succeeds(t, a, "cache: [deps]\nrun: echo old >deps/pinned; echo built >deps/built")
	write(t, filepath.Join(source, "deps", "pinned"), "new")
	write(t, filepath.Join(source, "real", "f"), "")
	require.NoError(t, os.Symlink("real", filepath.Join(source, "link")))
	log := s.succeeds(t, a, "cache: [deps, link/below]\nrun: echo saw $(cat deps/built deps/pinned) $(ls real).", "--source", source)
	require.Contains(t, log, "saw built new f.")
	require.Contains(t, log, "the cache link/below is not used: link is a link or a file")
	require.Contains(t, s.succeeds(t, a, "cache: [deps]\nrun: echo saw $(ls deps)."), "saw built.", "a source's file is not kept")
}

func killed(t *testing.T, s *site) {
	a := s.agent(t, "killed")
	s.succeeds(t, a, "cache: [idle]\nrun: touch idle/f")
	require.Contains(t, s.fails(t, a, "cache: [c]\ntimeout: 1s\nrun: touch c/half; sleep 600"), "the cache c is not kept")
	id := s.submit(t, a, "cache: [c]\nrun: test ! -e c/half; test $FORGEYARD_ATTEMPT = 2 || { touch c/half started; sleep 600; }")
	a.awaitFile(t, "started")
	require.NoError(t, a.Kill())
	a.start(t)
	run, err := s.WaitRun(t.Context(), id)
	require.NoError(t, err)
	require.Regexp(t, "(?i)succeeded", run.State)
	s.succeeds(t, a, "cache: [idle]\nrun: test -e idle/f")
}

// marks is a build file whose job prints the contents of its cache, and then appends the contents of
// the file "name" to the cache. On any ref other than main, the job also overwrites a cached file.
const marks = `
on: {push: {branches: [main, side]}, pull_request: {}}
jobs:
  it:
    cache: [c]
    run: |
      echo saw $(cat c/marks c/sub/hard 2>/dev/null).
      echo $(cat name) >>c/marks
      test -d c/sub || { mkdir c/sub; echo whole >c/file; ln c/file c/sub/hard; }
      test "$FORGEYARD_REF" = refs/heads/main || echo damaged >c/file
`

func TestPullRequestCannotPoisonTheDefaultBranchCache(t *testing.T) {
	t.Parallel()
	const owner, shop = giteatest.Owner, giteatest.Owner + "/shop"
	gitea := giteatest.Start(t)
	s := newSite(t, fmt.Sprintf(`Gitea(name: "work", url: %q, token: File(%q), secret: File(%[2]q), poll: "1s")`, gitea.URL, gitea.TokenFile))
	a := s.agent(t, "builder", "--max-cache", "1MB")
	gitea.Call(owner, http.MethodPost, "/user/repos", giteatest.Object{"name": "shop", "default_branch": "main"}, nil)
	repo := pushes.NewRepo(t, filepath.Join(t.TempDir(), "shop"))
	push := func(branch, parent string, files pushes.Files) string {
		commit := repo.Commit("refs/heads/"+branch, parent, files)
		repo.Git("push", gitea.PushURL(owner, shop), branch)
		return commit
	}
	built := func(commit string) string {
		var run string
		await(t, "the build", func() bool {
			var l model.BuildList
			require.NoError(t, json.Unmarshal([]byte(s.cli(t, "build", "list", shop, "-o", "json")), &l))
			for _, b := range l.Builds {
				if b.Commit == commit && b.Run != "" {
					run = b.Run
				}
			}
			return run != ""
		})
		return s.ends(t, run, "succeeded")
	}
	first := push("main", "", pushes.Files{".forgeyard.yaml": marks, "name": "main1"})
	s.cli(t, "repo", "add", "work", shop)
	require.Contains(t, built(first), "cache c: empty")

	pull := push("change", first, pushes.Files{"name": "pull1"})
	gitea.Call(owner, http.MethodPost, "/repos/"+shop+"/pulls", giteatest.Object{"head": "change", "base": "main", "title": "change"}, nil)
	require.Regexp(t, "copied from the default branch.*\nsaw main1 whole.", built(pull))
	// Grow the pull request's cache until it no longer fits beside the default branch's cache. The pull request's must be the one that is evicted.
	log := built(push("change", pull, pushes.Files{"name": "pull2", ".forgeyard.yaml": marks + "      head -c 975000 /dev/zero >c/big\n"}))
	require.Contains(t, log, "saw main1 pull1 damaged.")
	require.Contains(t, log, "no room")

	require.Contains(t, built(push("side", first, pushes.Files{"name": "side"})), "saw main1 whole.")
	require.Contains(t, s.succeeds(t, a, "cache: [c]\nenv: {FORGEYARD_REPO: "+shop+", FORGEYARD_REF: refs/heads/main}\nrun: echo by hand >>c/marks"), "cache c: empty")
	require.Contains(t, built(push("main", first, pushes.Files{"name": "main2"})), "saw main1 whole.")
}
