// This file tests that a build's release contains the files of that build's commit, and never those of
// another. It covers caches, path filters, `release` entries, tags and concurrency groups.

package builds

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// shellAgent starts an agent that executes the first step of each job as a real process. The returned
// function looks up what that step printed in a given build.
func (w *world) shellAgent() (output func(model.Build) string) {
	outputs := map[string]string{}
	w.StartAgentWith("shell", 1, runner.ExecutorFunc(func(_ context.Context, task runner.Task, _ io.Writer) runner.Exit {
		cmd := exec.Command(task.Steps[0].Argv[0], task.Steps[0].Argv[1:]...)
		cmd.Dir, cmd.Env = task.Dir, []string{"PATH=" + os.Getenv("PATH")}
		out, err := cmd.CombinedOutput()
		w.mu.Lock()
		defer w.mu.Unlock()
		outputs[task.Env["FORGEYARD_BUILD"]] = string(out)
		return runner.Exit{Code: new(0), Err: err}
	}), nil)
	return func(b model.Build) string {
		w.mu.Lock()
		defer w.mu.Unlock()
		return outputs[fmt.Sprint(b.Number)]
	}
}

// tag points a tag at a commit, and waits until its build ends in a state.
func (w *world) tag(name, commit string, state model.State) model.Build {
	w.t.Helper()
	return w.point("refs/tags/"+name, commit, state)
}

func (w *world) point(ref, commit string, state model.State) model.Build {
	w.t.Helper()
	before := len(w.builds(commit))
	w.repo.Git("update-ref", ref, commit)
	w.hook(shop, hookSecret)
	w.Await("the ref has a build", func() bool { return len(w.builds(commit)) > before })
	return w.reaches(commit, state)
}

func TestCachedMakefileBuildNeverUsesStaleFiles(t *testing.T) {
	sample.Long(t)
	makeWithACache(t, 12)
}

func makeWithACache(t *testing.T, pushCount int) {
	const makefile = "all: out/a out/b out/c\n\t@cat $^\nout/%: %\n\t@cp $< $@; echo made $<\n"
	inWorld(t, options{}, func(t *testing.T, w *world) {
		output, random := w.shellAgent(), rand.New(rand.NewPCG(40, 1))
		history := []pushes.Files{{"a": "a0", "b": "b0", "c": "c0", "Makefile": makefile, buildFile: "jobs: {build: {cache: [out], argv: [make]}}"}}
		cached := map[string]pushes.Files{} // for each Git ref, the files with which its cache was last used
		kinds := map[string]int{}
		for n := range pushCount {
			ref, files, kind := trunk, maps.Clone(history[len(history)-1]), []string{"push", "push", "revert", "branch", "tag"}[random.IntN(5)]
			name := []string{"a", "b", "c"}[random.IntN(3)]
			if n == 5 { // Force a revert early, so that even a short series of pushes includes one.
				kind = "revert"
			}
			switch kinds[kind]++; {
			case n == 0:
			case kind == "revert":
				files = history[random.IntN(len(history))]
			case kind == "tag":
				ref, files = fmt.Sprint("refs/tags/v", n), history[random.IntN(len(history))]
			case kind == "branch":
				ref, files[name] = fmt.Sprint("refs/heads/topic-", random.IntN(2)), fmt.Sprint(name, random.IntN(4))
			default:
				files[name] = fmt.Sprint(name, random.IntN(10))
			}
			if ref == trunk {
				history = append(history, files)
			}
			had, own := cached[ref]
			if cached[ref] = files; !own && ref != trunk {
				had = cached[trunk]
			}
			want := ""
			for _, name := range []string{"a", "b", "c"} {
				if had[name] != files[name] {
					want += "made " + name + "\n"
				}
			}
			b := w.reaches(w.push(ref, files), model.Succeeded)
			require.Equal(t, want+files["a"]+files["b"]+files["c"], output(b), "push %d, a %s", n, kind)
			require.Empty(t, b.Warnings)
		}
		require.Len(t, kinds, 4)

		const dirty = "git: true\njobs: {v: {cache: [out], run: 'git diff-index --name-only HEAD; echo x >a; git diff-index --name-only HEAD'}}"
		require.Equal(t, "a\n", output(w.reaches(w.push(trunk, pushes.Files{buildFile: dirty, "link": pushes.Link("b"), "x": pushes.Executable("")}), model.Succeeded)))

		slow := w.push(trunk, pushes.Files{buildFile: "jobs: {v: {cache: [out], argv: ['true']}, w: {needs: v, labels: [late], argv: [test]}}"})
		w.reaches(slow, model.Running)
		_, err := w.sql.Exec(t.Context(), `UPDATE forge.agents SET labels = array_remove(labels, 'forgeyard:cache-times')`)
		require.NoError(t, err)
		w.agent("late", func(cfg *runner.AgentConfig) { cfg.Labels = []string{"late"} })
		require.Contains(t, strings.Join(w.reaches(slow, model.Succeeded).Warnings, ""), "an earlier release of Forgeyard runs on the agents shell")
	})
}

func TestPathFilterComparesWithTheLastBuiltCommitOfTheRef(t *testing.T) {
	sample.Long(t)
	const file = "on: {push: {paths: [api]}}\n" + oneJob
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		first := w.reaches(w.push(trunk, pushes.Files{buildFile: file, "api/code": "1"}), model.Succeeded).Commit
		w.point("refs/heads/production", first, model.Succeeded)
		w.point("refs/heads/production", w.reaches(w.push(trunk, pushes.Files{"api/code": "2"}), model.Succeeded).Commit, model.Succeeded)
		kept := w.reaches(w.push(trunk, pushes.Files{"README": "1"}), model.Filtered).Commit
		w.point("refs/heads/production", kept, model.Filtered)

		mistake := w.push(trunk, pushes.Files{"api/code": "3", "seconds": "20"})
		w.reaches(mistake, model.Running)
		w.head = kept
		w.reaches(w.push(trunk, pushes.Files{"README": "forced"}), model.Succeeded)
		w.reaches(mistake, model.Succeeded)

		old := w.newRepo("acme/old") // This repository has a branch before it is added to the fleet. That branch then merges the default branch.
		base := old.Commit(trunk, "", pushes.Files{buildFile: file})
		old.Commit("refs/heads/production", base, nil)
		w.via.Call(http.MethodPost, "/v1/repositories", model.AddRequest{Forge: "work", Name: "acme/old"}, nil)
		w.reaches(base, model.Succeeded)
		merged := old.Commit("refs/heads/production", old.Commit(trunk, base, pushes.Files{"api/code": "1"}), nil)
		w.hook("acme/old", hookSecret)
		w.reaches(merged, model.Succeeded)
	})
}

func TestTagsAreBuiltAndReleasedOnce(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.grantReleases("tag:*")
		w.via.Call(http.MethodPost, "/v1/channels/shop/staging", release.ChannelRequest{Approvals: new(1)}, nil)
		commit := w.reaches(w.push(trunk, pushes.Files{buildFile: releasing}), model.Succeeded).Commit
		w.repo.Git("tag", "--annotate", "--message", "a typo", "v11.0.0", commit)
		w.hook(shop, hookSecret)
		w.Await("the annotated tag is built", func() bool { return w.count(`SELECT count(*) FROM forge.builds WHERE state = 'succeeded'`) == 2 })
		typo := w.tag("v11.0.1", commit, model.Succeeded)
		require.Equal(t, "v11.0.1", w.startsOf(typo)[0].env["FORGEYARD_DESCRIBE"])

		held := w.tag("v1.1.0", commit, model.Succeeded)
		require.Empty(t, held.Releases[0].Promotion)
		require.Contains(t, strings.Join(held.Warnings, ""), "forgeyard release promote shop 1.1.0 --to staging")
		w.via.Call(http.MethodPost, "/v1/promotions/"+typo.Releases[0].Promotion+"/cancel", nil, nil)
		lower := w.tag("v1.2.0", commit, model.Succeeded).Releases[0]
		require.NotEmpty(t, lower.Promotion, "a promotion that never happened counts for nothing")
		w.via.Call(http.MethodPost, "/v1/promotions/"+lower.Promotion+"/cancel", nil, nil)

		w.via.Call(http.MethodPost, "/v1/channels/shop/staging", release.ChannelRequest{Approvals: new(0)}, nil)
		w.tag("v20.0.0", commit, model.Succeeded)
		require.Equal(t, "20.0.0", w.staging().Channel.Version)
		w.repo.Git("tag", "--delete", "v20.0.0")
		w.hook(shop, hookSecret)
		w.Await("the tag is gone", func() bool { return w.count(`SELECT count(*) FROM forge.refs WHERE ref = 'refs/tags/v20.0.0'`) == 0 })
		w.tag("v1.3.0", commit, model.Succeeded)
		require.Equal(t, "1.3.0", w.staging().Channel.Version)

		require.Equal(t, "nightly", w.tag("nightly", commit, model.Succeeded).Releases[0].Version)
		next := w.reaches(w.push(trunk, nil), model.Succeeded).Commit
		moved := w.tag("nightly", next, model.Succeeded)
		require.Equal(t, fmt.Sprintf("nightly.%d-%.7s", moved.Number, next), w.staging().Channel.Version)
		require.Equal(t, moved.Releases[0].Version, w.startsOf(moved)[0].env["FORGEYARD_VERSION"])
		require.Contains(t, w.tag("v1.3.0", next, model.Failed).Reason, "push a new tag")

		two := "jobs: {b: {argv: [b], outputs: [{name: debug, path: app}, {name: prod, path: app}]}}\n" +
			"release: [{project: shop, files: b/debug, only: {branches: 'a*'}}, {project: shop, files: b/prod, only: {branches: '*z'}}]"
		require.Contains(t, w.reaches(w.push("refs/heads/a-z", pushes.Files{buildFile: two}), model.Invalid).Reason, "one release of a project")
	})
}

func TestUnprivilegedRefCannotBlockOrCancelBuildsOfOtherRefs(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		const holds, cancels = "concurrency: deploy\n" + oneJob, "concurrency: {group: deploy, cancel: true}\n" + oneJob
		holder := w.push("refs/heads/holder", pushes.Files{buildFile: holds, "seconds": "600"})
		w.reaches(holder, model.Running)
		main := w.reaches(w.push(trunk, pushes.Files{buildFile: holds, "seconds": "15"}), model.Running)
		w.Await("main is not held", func() bool { return len(w.startsOf(main)) > 0 })
		w.reaches(w.push("refs/heads/topic", pushes.Files{buildFile: cancels, "seconds": "0"}), model.Succeeded)
		w.reaches(holder, model.Cancelled)
		w.reaches(main.Commit, model.Succeeded)
	})
}

func TestDamagedMirrorIsRebuilt(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		b := w.reaches(w.push(trunk, pushes.Files{buildFile: oneJob, "code": "1"}), model.Succeeded)
		for _, object := range []string{":" + buildFile, ":code", "^{tree}", ""} {
			id := w.repo.Git("rev-parse", b.Commit+object)
			found, err := filepath.Glob(filepath.Join(w.data, "mirrors", "*", "main.git", "objects", id[:2], id[2:]))
			require.NoError(t, err)
			require.Len(t, found, 1)
			require.NoError(t, os.Chmod(found[0], 0o600))
			require.NoError(t, os.Truncate(found[0], 0))
			w.act(b, "rerun")
			require.True(t, slices.Contains(w.startsOf(w.reaches(b.Commit, model.Succeeded))[0].files, "code"), object)
		}
	})
}
