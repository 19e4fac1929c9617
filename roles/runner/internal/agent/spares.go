// Spare workspaces: directories that an attempt did not touch serve the next one.
//
// Making and removing a directory costs a file system far more than renaming one. A directory that a
// job has written to, or changed in any other way, is never used again: it is removed and made anew.

package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
)

// spareDir holds the workspaces that wait for an attempt.
const spareDir = "spare"

// workspaces hands out the workspaces of one agent, and holds at most one for each slot. It is safe for concurrent use.
type workspaces struct {
	dir string

	mu     sync.Mutex // also held while a workspace is renamed: the kernel would serialise that too, with a thread for each waiter
	spares []workspace
	named  int // spares so far
}

// take returns empty directories for an attempt.
func (p *workspaces) take(lease string) (workspace, error) {
	root := filepath.Join(p.dir, workDir, lease)
	// A spare is checked again, because any process of this user could reach it while it waited.
	if w, ok := p.takeSpare(root); ok && w.untouched() {
		return w, nil
	}
	return newWorkspace(root)
}

func (p *workspaces) takeSpare(root string) (w workspace, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.spares) - 1
	if last < 0 {
		return w, false
	}
	w, p.spares = p.spares[last], p.spares[:last]
	ok = w.moveTo(root) == nil
	return w, ok
}

// release removes all that an attempt has left in its workspace. Afterwards nothing exists under the
// workspace's name.
func (p *workspaces) release(w workspace) error {
	if w.renew() != nil || p.keep(w) != nil {
		return w.remove()
	}
	return nil
}

func (p *workspaces) keep(w workspace) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.named == 0 {
		if err := os.MkdirAll(filepath.Join(p.dir, spareDir), 0o700); err != nil {
			return err
		}
	}
	p.named++
	if err := w.moveTo(filepath.Join(p.dir, spareDir, strconv.Itoa(p.named))); err != nil {
		return err
	}
	p.spares = append(p.spares, w)
	return nil
}

// removeSpares removes the spare workspaces, also those of an earlier process. No attempt may be running.
func (p *workspaces) removeSpares() error {
	p.spares, p.named = nil, 0
	if err := removeAll(filepath.Join(p.dir, spareDir)); err != nil {
		return fmt.Errorf("spare working directories: %w", err)
	}
	return nil
}

// moveTo renames a workspace. os.Rename would look at the new name first.
func (w *workspace) moveTo(root string) error {
	if err := syscall.Rename(w.root, root); err != nil {
		return err
	}
	w.root = root
	return nil
}
