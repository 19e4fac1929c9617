// The directories of an attempt: made fresh, filled with what it is given, removed at its end and after a crash.

package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
)

const (
	workDir   = "work"      // one directory for each attempt that runs
	spareDir  = "spare"     // where a tree is prepared
	guardFile = "work.lock" // shared lock of every supervisor
)

// workspace is one attempt's. Its limits count everything below root.
type workspace struct {
	root string
	// reclaim makes the agent's user the owner of a tree again, after a container gave files to others.
	reclaim func(dir string)
}

// The parts of a workspace.
const (
	jobPart   = "job"   // the working directory
	homePart  = "home"  // HOME
	tempPart  = "tmp"   // TMPDIR
	stagePart = "stage" // archives on their way in and out; not the job's
)

var parts = [...]string{jobPart, homePart, tempPart, stagePart}

func (w workspace) path(part string) string { return w.root + "/" + part }

// newWorkspace makes an attempt's directories. What a dead process left under the name is removed.
func (a *Agent) newWorkspace(root string) (workspace, error) {
	w := a.workspaceAt(root)
	err := w.remove()
	if err == nil {
		err = os.MkdirAll(root, 0o700)
	}
	for i := 0; i < len(parts) && err == nil; i++ {
		err = w.makePart(parts[i])
	}
	if err != nil {
		return w, fmt.Errorf("working directory: %w", err)
	}
	return w, nil
}

func (a *Agent) workspaceAt(root string) workspace {
	return workspace{root: root, reclaim: a.reclaim}
}

func (w workspace) makePart(part string) error {
	dir := w.path(part)
	err := os.Mkdir(dir, 0o700)
	if err == nil && part == jobPart {
		// As a checkout has it: a container that mounts it often runs as another user. Its parent stays private.
		err = os.Chmod(dir, 0o755)
	}
	return err
}

func (w workspace) remove() error {
	err := removeAll(w.root)
	if errors.Is(err, fs.ErrPermission) {
		w.reclaim(w.root)
		err = removeAll(w.root)
	}
	return err
}

// RemoveTree removes a folder in which an agent has worked. Its caches may have read-only folders, and files of the
// subordinate users of rootless Podman.
func RemoveTree(dir string) error {
	var unreclaimed error
	err := workspace{root: dir, reclaim: func(dir string) { unreclaimed = new(layers.Runtimes).Reclaim(dir) }}.remove()
	if err != nil {
		return errors.Join(err, unreclaimed)
	}
	return nil
}

// removeAll removes a tree, also where a job has taken away its own permissions.
func removeAll(dir string) error {
	err := os.RemoveAll(dir)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	_ = filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if d != nil && d.IsDir() {
			_ = os.Chmod(name, 0o700) // called before the directory is read; what fails shows below
		}
		return nil
	})
	return os.RemoveAll(dir)
}

// merge moves the unpacked tree at from into to. Directories are merged and files replace files.
// Anything else is refused, so that a symlink from another archive is never followed.
func (w workspace) merge(from, to string) error {
	root, err := os.OpenRoot(w.root)
	if err != nil {
		return err
	}
	defer root.Close()
	return mergeIn(root, from, to)
}

func mergeIn(root *os.Root, from, to string) error {
	dir, err := root.Open(from) // not through io/fs, which refuses names that are not UTF-8
	if err != nil {
		return err
	}
	held, err := dir.ReadDir(-1)
	if err = errors.Join(err, dir.Close()); err != nil {
		return err
	}
	for _, e := range held {
		src, dst := path.Join(from, e.Name()), path.Join(to, e.Name())
		there, err := root.Lstat(dst)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			err = root.Rename(src, dst)
		case err != nil:
		case e.IsDir() && there.IsDir():
			err = mergeIn(root, src, dst)
		case e.IsDir() || there.IsDir():
			err = fmt.Errorf("%s is a directory in one archive and none in another", dst)
		default:
			err = root.Rename(src, dst)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// clearLeftovers ends what the previous process left running and removes its directories, with the caches
// that its jobs held. Releasing the leases earlier could let a job's next attempt overlap the previous one.
func (a *Agent) clearLeftovers(ctx context.Context) error {
	dir := a.cfg.Dir
	if err := awaitLeftovers(ctx, dir, leftoverTimeout); err != nil {
		return err
	}
	work := a.workspaceAt(filepath.Join(dir, workDir))
	if a.cfg.Containers != nil {
		if err := a.cfg.Containers.RemoveAll(ctx, work.root); err != nil {
			return fmt.Errorf("containers of an earlier agent: %w", err)
		}
	}
	a.places.removeLinks()
	for _, left := range a.places.runtimeDirs().List() {
		a.warn("the XDG_RUNTIME_DIR of an earlier job could not be removed", a.workspaceAt(left).remove())
	}
	if err := a.caches.Load(work.root); err != nil {
		return fmt.Errorf("caches of an earlier agent: %w", err)
	}
	if err := errors.Join(work.remove(), a.workspaceAt(filepath.Join(dir, spareDir)).remove()); err != nil {
		return fmt.Errorf("working directories of an earlier agent: %w", err)
	}
	return nil
}

// awaitLeftovers waits until the previous process's supervisors have exited, then kills any processes
// that they left.
func awaitLeftovers(ctx context.Context, dir string, bound time.Duration) error {
	f, err := os.OpenFile(filepath.Join(dir, guardFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return fmt.Errorf("agent directory: %w", err)
	}
	defer f.Close() // and with it the lock
	deadline := time.NewTimer(bound)
	defer deadline.Stop()
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			break
		}
		again := time.NewTimer(20 * time.Millisecond)
		select {
		case <-again.C:
		case <-ctx.Done():
			again.Stop()
			return context.Cause(ctx)
		case <-deadline.C:
			again.Stop()
			return fmt.Errorf("processes of an earlier agent still run below %s: %w", filepath.Join(dir, workDir), err)
		}
	}
	if err := killOrphans(dir); err != nil {
		return fmt.Errorf("processes of an earlier agent below %s: %w", filepath.Join(dir, workDir), err)
	}
	return nil
}

// killOrphans kills the surviving processes of attempts whose directories still exist. A supervisor
// that was killed together with its agent takes only the step's first process with it.
func killOrphans(dir string) error {
	left, err := os.ReadDir(filepath.Join(dir, workDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || len(left) == 0 {
		return err
	}
	var leases []string
	for _, e := range left {
		leases = append(leases, e.Name())
	}
	return supervisor.KillByLease(leases, executor.KillTimeout)
}
