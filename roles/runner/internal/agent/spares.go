// Spare workspaces: directories that an attempt did not touch serve the next one.
//
// Making and removing a directory costs a file system far more than renaming one. A directory that a
// job has written to, or changed in any other way, is never used again: it is removed and made anew.
// Nor is one that a job's processes have seen: a container that they started may outlive them and still mount it.

package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
)

// spareDir holds the workspaces that wait for an attempt.
const spareDir = "spare"

// workspaces hands out the workspaces of one agent, and holds at most one for each slot. It is safe for concurrent use.
type workspaces struct {
	dir      string
	expected atomic.Int32 // attempts that have been started and have no workspace yet

	mu       sync.Mutex  // also held while a workspace is renamed: the kernel would serialise that too, with a thread for each waiter
	spares   []workspace // in spareDir
	promised []workspace // still under their last lease, at most one for each expected attempt
	named    int         // spares so far
}

// expect announces a call of take.
func (p *workspaces) expect() { p.expected.Add(1) }

// take returns empty directories for an attempt that was announced by expect.
func (p *workspaces) take(lease string) (workspace, error) {
	root := filepath.Join(p.dir, workDir, lease)
	if w, ok := p.takeSpare(root); ok && w.untouched() {
		return w, nil
	}
	return newWorkspace(root)
}

func (p *workspaces) takeSpare(root string) (w workspace, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.expected.Add(-1)
	from := &p.promised
	if len(*from) == 0 {
		from = &p.spares
	}
	last := len(*from) - 1
	if last < 0 {
		return w, false
	}
	w, *from = (*from)[last], (*from)[:last]
	ok = w.moveTo(root) == nil
	return w, ok
}

// release removes all that an attempt has left in its workspace. The workspace's name is gone
// afterwards, or as soon as an attempt that is already starting takes it.
func (p *workspaces) release(w workspace) error {
	if w.exposed || w.renew() != nil || p.keep(w) != nil {
		return w.remove()
	}
	return nil
}

func (p *workspaces) keep(w workspace) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.promised) < int(p.expected.Load()) { // saves one of two renames
		p.promised = append(p.promised, w)
		return nil
	}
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
