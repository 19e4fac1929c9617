// This file tests that each job gets exactly its commit's files when the source is stored as a base archive plus changes.

package builds

import (
	"context"
	"crypto/sha1"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// grove is a test repository with a submodule, large enough to be stored as a base plus changes. It also records the files that its jobs have seen.
type grove struct {
	*world
	random   *rand.Rand
	lib      *pushes.Repo
	libHeads []string
	history  []string
	seen     map[string][]string    // the files that the jobs saw, by commit; guarded by the mutex of the test's world
	bulk     map[string]fs.FileInfo // bulk maps each commit to the metadata of the file named "bulk", as a job saw it. The test fixture's mutex guards it.
	kinds    map[string]int
}

func newGrove(w *world) *grove {
	g := &grove{world: w, random: rand.New(rand.NewPCG(46, 1)), lib: w.newRepo("acme/lib"), seen: map[string][]string{}, bulk: map[string]fs.FileInfo{}, kinds: map[string]int{}}
	for i := range 3 {
		g.libHeads = append(g.libHeads, g.lib.Commit(fmt.Sprint("refs/heads/", i), "", pushes.Files{"same": "1", fmt.Sprint("only/", i): "x", "differs": fmt.Sprint(i)}))
	}
	w.grant(model.RightsRequest{Submodules: &[]string{"acme/lib"}})
	return g
}

// noise is content that does not compress.
func (g *grove) noise(size int) string {
	content := make([]byte, size)
	for i := range content {
		content[i] = byte(1 + g.random.IntN(255))
	}
	return string(content)
}

// agent starts an agent with a fake executor. For each job, it records the source files in the format of `git
// ls-tree`, plus any empty folders. It then corrupts the files, so that any reuse by a later job is noticed.
func (g *grove) agent(name string, labels ...string) *bubble.Agent {
	return g.StartAgentWith(name, 1, runner.ExecutorFunc(func(_ context.Context, task runner.Task, _ io.Writer) runner.Exit {
		var tree []string
		err := filepath.WalkDir(task.Dir, func(file string, e fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			name, mode, content := strings.TrimPrefix(file, task.Dir+"/"), "120000", ""
			if inside, _ := os.ReadDir(file); e.IsDir() {
				if len(inside) == 0 {
					tree = append(tree, "empty "+name)
				}
				return nil
			} else if content, err = os.Readlink(file); err != nil {
				info, _ := e.Info()
				text, _ := os.ReadFile(file)
				mode, content, err = fmt.Sprintf("100%o", info.Mode().Perm()), string(text), os.WriteFile(file, []byte("spoilt"), 0)
			}
			tree = append(tree, fmt.Sprintf("%s blob %x\t%s", mode, sha1.Sum(fmt.Appendf(nil, "blob %d\x00%s", len(content), content)), name))
			return err
		})
		g.mu.Lock()
		defer g.mu.Unlock()
		g.seen[task.Env["FORGEYARD_COMMIT"]] = tree
		// The error is ignored, because a commit may not have this file.
		g.bulk[task.Env["FORGEYARD_COMMIT"]], _ = os.Stat(filepath.Join(task.Dir, "bulk"))
		return runner.Exit{Code: new(0), Err: err}
	}), func(cfg *runner.AgentConfig) { cfg.Labels = labels })
}

func lsTree(repo *pushes.Repo, commit string) []string {
	return strings.FieldsFunc(repo.Git("ls-tree", "-r", "-z", commit), func(r rune) bool { return r == 0 })
}

// requireTree waits for the commit's build, and compares what its job saw with what git lists.
func (g *grove) requireTree(commit string) model.Build {
	g.t.Helper()
	b := g.reaches(commit, model.Succeeded)
	var want []string
	for _, line := range lsTree(g.repo, commit) {
		id, at, _ := strings.Cut(strings.TrimPrefix(line, "160000 commit "), "\t")
		switch {
		case at == "outside":
		case !strings.HasPrefix(line, "160000"):
			want = append(want, line)
		case at != "lib" || len(g.repository(shop).Rights.Submodules) == 0:
			want = append(want, "empty "+at)
		default:
			for _, inner := range lsTree(g.lib, id) {
				want = append(want, strings.Replace(inner, "\t", "\tlib/", 1))
			}
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	require.ElementsMatch(g.t, want, g.seen[commit], "build %d", b.Number)
	require.Contains(g.t, strings.Join(b.Warnings, "\n"), `the link "outside" is left out`, "also when the link has not changed")
	return b
}

// change pushes one random commit. It uses few paths, so that files, folders and symlinks often replace each other.
func (g *grove) change() string {
	names := []string{"a", "a/a", "a/b", "a/b/c", "b", "b/ä \xff", "c/d/e"}
	name, other, files := names[g.random.IntN(len(names))], names[g.random.IntN(len(names))], pushes.Files{}
	kinds := []string{"write", "mode", "link", "delete", "rename", "submodule", "force", "large"}
	kind := kinds[g.random.IntN(len(kinds))]
	if done := len(g.history) - 1; done < len(kinds) {
		kind = kinds[done]
	}
	switch g.kinds[kind]++; kind {
	case "write":
		files[name] = fmt.Sprint(g.random.IntN(3))
	case "mode":
		files[name], files["tool"] = pushes.Executable("0"), []string{"x", pushes.Executable("x")}[g.kinds[kind]%2]
	case "link":
		files[name] = pushes.Link(path.Base(other))
	case "delete":
		files[name] = pushes.Deleted
	case "rename":
		files[fmt.Sprint("moved/", g.kinds[kind]%2)], files[fmt.Sprint("moved/", 1-g.kinds[kind]%2)] = pushes.Deleted, "renamed"
	case "submodule":
		head := pushes.Submodule(g.libHeads[g.random.IntN(len(g.libHeads))])
		files["lib"], files["unlisted"] = []string{head, head, pushes.Deleted, "a file"}[g.random.IntN(4)], []string{head, pushes.Deleted}[g.random.IntN(2)]
	case "force":
		g.head = g.history[g.random.IntN(len(g.history))]
	case "large":
		files["large"] = g.noise(20 << 10)
	}
	g.history = append(g.history, g.push(trunk, files))
	return g.head
}

func (g *grove) begin() {
	g.history = append(g.history, g.push(trunk, pushes.Files{
		buildFile: oneJob, "bulk": g.noise(300 << 10), "outside": pushes.Link("../x"), "a/b": "0", "b": "0", "tool": "x", "moved/1": "renamed",
		"lib": pushes.Submodule(g.libHeads[0]), ".gitmodules": "[submodule \"lib\"]\npath = lib\nurl = ../lib.git\n",
	}))
	g.requireTree(g.head)
}

func (g *grove) bases() int { return g.count(`SELECT count(*) FROM forge.source_bases`) }

// blob runs a query that selects a digest, and returns that blob's file in the artifact store.
func (g *grove) blob(sql string, args ...any) string {
	var digest []byte
	require.NoError(g.t, g.sql.QueryRow(g.t.Context(), sql, args...).Scan(&digest))
	hex := artifactmodel.Digest(digest).Hex()
	for file := range g.blobs() {
		if strings.HasSuffix(file, hex[:2]+"/"+hex[2:]) {
			return file
		}
	}
	return ""
}

// blobs returns the sizes of the artifact store's files.
func (g *grove) blobs() map[string]int64 {
	sizes := map[string]int64{}
	require.NoError(g.t, filepath.Walk(filepath.Join(g.dir, "cas"), func(file string, info fs.FileInfo, err error) error {
		if err == nil && len(info.Name()) == 62 {
			sizes[file] = info.Size()
		}
		return err
	}))
	return sizes
}

func (g *grove) flipByte(file string) {
	content, err := os.ReadFile(file)
	require.NoError(g.t, err)
	content[len(content)/2] ^= 1
	require.NoError(g.t, os.Chmod(file, 0o600))
	require.NoError(g.t, os.WriteFile(file, content, 0))
}

func keptBases(a *bubble.Agent) []string {
	files, _ := filepath.Glob(filepath.Join(a.Dir, "cache", "*", "file"))
	return files
}

// preparedTree waits until agent a has unpacked the newest base source tree into its cache, ready for the next job. It returns the tree's directory.
func (g *grove) preparedTree(a *bubble.Agent) string {
	var base string
	require.NoError(g.t, g.sql.QueryRow(g.t.Context(), `SELECT encode(digest, 'hex') FROM (`+newestBase+`) b`).Scan(&base))
	var trees []string
	g.Await("a tree is prepared", func() bool {
		trees, _ = filepath.Glob(filepath.Join(a.Dir, "cache", "tree"+base[:8]+"*"))
		return len(trees) == 1
	})
	return trees[0]
}

// bulkOf returns the largest file in the source tree that the commit's job received.
func (g *grove) bulkOf(commit string) fs.FileInfo {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.bulk[commit]
}

const newestBase = `SELECT digest FROM forge.source_bases ORDER BY id DESC LIMIT 1`

func seededTrees(t *testing.T, commits int) {
	inWorld(t, options{}, func(t *testing.T, w *world) {
		g := newGrove(w)
		agent := g.agent("agent")
		g.begin()
		first := g.requireTree(g.change())
		require.Less(t, g.blobs()[g.blob(`SELECT source FROM forge.runs WHERE id = $1`, first.Run)], g.blobs()[g.blob(newestBase)]/100)

		for _, damage := range []func(file string){
			g.flipByte,
			func(file string) { require.NoError(t, os.Truncate(file, 100)) },
			func(file string) { require.NoError(t, os.Remove(file)); require.NoError(t, os.Mkdir(file, 0o700)) },
		} {
			tree := g.preparedTree(agent)
			require.Len(t, keptBases(agent), 1)
			damage(keptBases(agent)[0])
			damage(filepath.Join(tree, "bulk"))
			g.requireTree(g.change())
		}
		for len(g.history) < commits {
			tree := g.preparedTree(agent)
			held, err := os.Open(filepath.Join(tree, "bulk")) // Keep the file open, so that no other file can reuse its inode.
			require.NoError(t, err)
			ready, err := held.Stat()
			require.NoError(t, err)
			unprepared, bases := len(g.history)%4 == 0, g.bases()
			if unprepared {
				require.NoError(t, os.RemoveAll(tree))
			}
			commit := g.change()
			g.requireTree(commit)
			if g.bases() == bases {
				require.Equal(t, !unprepared, os.SameFile(ready, g.bulkOf(commit)), "the job has the prepared tree")
			}
			require.NoError(t, held.Close())
		}
		require.Len(t, g.kinds, 8)

		before, rewritten := g.bases(), pushes.Files{"bulk": g.noise(300 << 10), "lib": pushes.Submodule(g.libHeads[1])}
		g.requireTree(g.openPull("topic", false, rewritten))
		g.requireTree(g.openPull("topic", false, pushes.Files{"small": "1"}))
		require.Equal(t, before, g.bases(), "a pull request makes no base")
		g.requireTree(g.push(trunk, rewritten))
		g.requireTree(g.push(trunk, nil))
		require.Equal(t, before+1, g.bases(), "the changes have grown")

		g.grant(model.RightsRequest{Submodules: &[]string{}})
		g.requireTree(g.push(trunk, nil))
		require.Equal(t, before+2, g.bases(), "the base had a submodule that is no longer allowed")

		require.NoError(t, os.Remove(g.blob(newestBase)))
		g.requireTree(g.push(trunk, pushes.Files{"after": "a lost base"}))

		g.flipByte(g.blob(newestBase))
		require.NoError(t, os.RemoveAll(filepath.Join(agent.Dir, "cache")))
		failed := g.reaches(g.push(trunk, pushes.Files{"after": "a damaged base"}), model.Failed)
		g.act(failed, "rerun")
		g.requireTree(failed.Commit)

		// Wait for the commit statuses, which are sent to GitHub at a rate of one per second.
		for g.count(`SELECT count(*) FROM forge.statuses WHERE sent <> version`) > 60 {
			<-time.After(10 * time.Second)
		}
	})
}

func TestEachJobGetsTheFilesOfItsCommit(t *testing.T) {
	sample.Long(t)
	seededTrees(t, 12)
}

// asSuperuser writes to the database with triggers disabled, which bypasses the fence.
func (g *grove) asSuperuser(sql string) {
	_, err := g.sql.Exec(g.t.Context(), `BEGIN; SET LOCAL session_replication_role = replica; `+sql+`; COMMIT`)
	require.NoError(g.t, err)
}

func TestBaseSourceArchivesSurviveRetentionAndFailover(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{size: 3}, func(t *testing.T, w *world) {
		g := newGrove(w)
		g.agent("agent")
		g.begin()
		unneeded := g.blob(newestBase)
		for g.bases() < 2 {
			g.requireTree(g.push(trunk, pushes.Files{"bulk": g.noise(300 << 10)}))
		}
		waiting := g.reaches(g.push("refs/heads/waits", pushes.Files{buildFile: "jobs: {test: {labels: [late], argv: [test]}}"}), model.Running)
		for g.bases() < 3 {
			g.requireTree(g.push(trunk, pushes.Files{"bulk": g.noise(300 << 10)}))
		}
		last := g.requireTree(g.change())

		// Remove the source archives of the other runs, as the retention policy would. The next coordinator
		// prunes unused base archives when it starts.
		g.asSuperuser(fmt.Sprintf(`UPDATE forge.runs SET source = NULL WHERE id NOT IN ('%s', '%s');
			UPDATE forge.source_changes SET needed_at = needed_at - interval '2 days'`, waiting.Run, last.Run))
		owner, epoch := g.ActiveAbove(role, 0, g.Nodes...)
		others := slices.DeleteFunc(slices.Clone(g.Nodes), func(n *bubble.Node) bool { return n == owner })
		g.via = others[0]
		owner.Kill()
		g.ActiveAbove(role, epoch, others...)
		g.Await("the base without a run is pruned", func() bool { return g.bases() == 2 })
		for file := range maps.Keys(g.blobs()) {
			require.NoError(t, os.Chtimes(file, time.Time{}, time.Now().AddDate(-1, 0, 0)))
		}
		g.Await("the collector has run", func() bool {
			_, _ = g.via.Ask(t.Context(), http.MethodPost, "/v1/gc", nil, struct{}{}, nil)
			_, err := os.Stat(unneeded)
			return err != nil
		})

		g.head = g.history[0] // Rewind the branch, so that the new coordinator never fetches the commit from which the base archive was made.
		g.requireTree(g.push(trunk, pushes.Files{"bulk": pushes.Deleted, "fewer": strings.Repeat("x", 280<<10)}))
		require.Equal(t, 2, g.bases())

		// An agent with the maximum number of labels has no room to announce that it caches base archives.
		labels := []string{"late"}
		for len(labels) < 32 {
			labels = append(labels, fmt.Sprint("label-", len(labels)))
		}
		late := g.agent("late", labels...)
		g.requireTree(waiting.Commit)
		require.NotEmpty(t, keptBases(late))
	})
}

func TestJobGoesToTheAgentWithItsCache(t *testing.T) {
	sample.Long(t)
	inWorld(t, options{}, func(t *testing.T, w *world) {
		build := func() string {
			return w.startsOf(w.reaches(w.push(trunk, pushes.Files{buildFile: "jobs: {test: {cache: [out], argv: [test]}}"}), model.Succeeded))[0].agent
		}
		warm := w.agent("warm", func(cfg *runner.AgentConfig) { cfg.Slots = 1 })
		require.Equal(t, "warm", build())
		w.agent("roomy", nil)
		w.Await("both are linked", func() bool { return w.count(`SELECT count(link) FROM forge.agents`) == 2 })
		require.Equal(t, "warm", build())
		warm.Stop()
		require.Equal(t, "roomy", build())
	})
}
