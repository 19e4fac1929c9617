// Whatever one attempt does to its directories, the next one finds its own empty and unchanged.

package agent

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/stretchr/testify/assert"

	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// treeOf lists the modes of everything below root, by relative path.
func treeOf(t *testing.T, root string) map[string]fs.FileMode {
	tree := map[string]fs.FileMode{}
	require.NoError(t, filepath.Walk(root, func(path string, info fs.FileInfo, err error) error {
		if err == nil {
			tree[path[len(root):]] = info.Mode()
		}
		return err
	}))
	return tree
}

// next is the workspace of an attempt that starts now.
func (p *workspaces) next(lease string) (workspace, error) {
	p.expect()
	return p.take(lease)
}

// TestStartingAttemptTakesOver: it gets a released workspace directly and emptied, and no name stays behind.
func TestStartingAttemptTakesOver(t *testing.T) {
	p := &workspaces{dir: t.TempDir()}
	first, err := p.next("l1")
	require.NoError(t, err)
	second, err := p.next("l2")
	require.NoError(t, err)
	fresh := treeOf(t, first.root)
	require.NoError(t, os.WriteFile(first.path(tempPart)+"/left", nil, 0o600))
	p.expect()
	require.NoError(t, p.release(first))
	require.NoError(t, p.release(second))
	third, err := p.take("l3")
	require.NoError(t, err)
	require.Equal(t, first.rootStamp.inode, third.rootStamp.inode)
	require.Equal(t, fresh, treeOf(t, third.root))
	names, err := filepath.Glob(filepath.Join(p.dir, workDir, "*"))
	require.NoError(t, err)
	require.Equal(t, []string{third.root}, names)
}

func TestNextAttemptInheritsNothing(t *testing.T) {
	outside := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(outside, "kept"), nil, 0o600))
	changes := map[string]func(dir string) error{
		"file":    func(dir string) error { return os.WriteFile(dir+"/left", []byte("x"), 0o600) },
		"tree":    func(dir string) error { return os.MkdirAll(dir+"/a/b", 0o700) },
		"mode":    func(dir string) error { return os.Chmod(dir, 0o777) },
		"removed": os.RemoveAll,
		"link":    func(dir string) error { _ = os.RemoveAll(dir); return os.Symlink(outside, dir) },
	}
	for name, change := range changes {
		for _, part := range append(parts[:], "") {
			for _, when := range []string{"running", "spare"} {
				t.Run(name+"/"+part+"/"+when, func(t *testing.T) {
					p := &workspaces{dir: t.TempDir()}
					w, err := p.next("l1")
					require.NoError(t, err)
					fresh := treeOf(t, w.root)
					if when == "running" {
						require.NoError(t, change(filepath.Join(w.root, part)))
					}
					require.NoError(t, p.release(w))
					_, err = os.Lstat(w.root)
					require.ErrorIs(t, err, fs.ErrNotExist)
					if when == "spare" {
						require.NoError(t, change(filepath.Join(p.spares[0].root, part)))
					}
					w, err = p.next("l2")
					require.NoError(t, err)
					require.Equal(t, fresh, treeOf(t, w.root))
					require.FileExists(t, filepath.Join(outside, "kept"))
				})
			}
		}
	}
}

// TestOnlyUntouchedDirectoriesAreReused: a process that still holds a directory which the job wrote to
// cannot write into the next attempt's.
func TestOnlyUntouchedDirectoriesAreReused(t *testing.T) {
	p := &workspaces{dir: t.TempDir()}
	w, err := p.next("l1")
	require.NoError(t, err)
	job, err := os.OpenRoot(w.path(jobPart))
	require.NoError(t, err)
	defer job.Close()
	home, err := os.Open(w.path(homePart)) // held open, so that no new directory gets its inode
	require.NoError(t, err)
	defer home.Close()
	require.NoError(t, job.WriteFile("scratch", nil, 0o600))
	require.NoError(t, job.Remove("scratch"))
	for _, lease := range []string{"l2", "l3"} {
		require.NoError(t, p.release(w))
		w, err = p.next(lease)
		require.NoError(t, err)
	}
	require.Error(t, job.WriteFile("late", nil, 0o600))
	was, err := home.Stat()
	require.NoError(t, err)
	is, err := os.Stat(w.path(homePart))
	require.NoError(t, err)
	require.True(t, os.SameFile(was, is))

	require.NoError(t, p.release(w))
	require.NoError(t, p.removeSpares())
	require.NoDirExists(t, filepath.Join(p.dir, spareDir))
}

// A container can hold a directory as a mount, as this test holds it open. It must not become a later attempt's.
func TestProcessesShareNoDirectory(t *testing.T) {
	u := newUnlinkedAgent(t, "")
	close(u.syncs)
	var held []*os.Root
	u.cfg.Executor = executor.ExecutorFunc(func(ctx context.Context, task executor.Task, out io.Writer) executor.Exit {
		for _, earlier := range held {
			assert.Error(t, earlier.WriteFile("left", nil, 0o600))
		}
		home, err := os.OpenRoot(task.Home)
		assert.NoError(t, err)
		held = append(held, home)
		return executor.Process{Supervisor: []string{os.Args[0], supervisor.AtInit}}.Run(ctx, task, out)
	})
	for _, lease := range []string{"l1", "l2"} {
		_, err := u.answerOffer(wire.Offer{Lease: lease, Role: 1, Generation: 1, Epoch: 1, Timeout: time.Hour, Steps: []model.Step{{Argv: []string{"true"}}}})
		require.NoError(t, err)
		require.NoError(t, u.start(wire.Start{Lease: lease, Granted: true}, time.Minute))
		u.tasks.Wait()
	}
	require.Len(t, held, 2)
	for _, home := range held {
		require.NoError(t, home.Close())
	}
}
