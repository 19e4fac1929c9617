// This file creates workspaces, and removes them without delaying the attempt's result.

package workspace

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"
)

const (
	// cleanupWait is the longest that an agent waits for a workspace to be removed before it reports the job's result. Most removals take less.
	cleanupWait = 10 * time.Millisecond
	// TidyDelay is how long to wait after a job before pruning its cached container image layers. Pruning
	// at once would slow down the report of the job's result, and any rollout that follows.
	TidyDelay = 2 * time.Second
)

// Manager owns the workspaces of one agent.
type Manager struct {
	dir      string
	remove   func(dir string) error
	log      *slog.Logger
	places   *places
	cleanups *cleanups
}

// NewManager returns a Manager for the workspaces in the agent's directory dir. The function remove deletes a directory tree, and may be slow.
func NewManager(dir string, slots int, remove func(dir string) error, log *slog.Logger) *Manager {
	return &Manager{dir: dir, remove: remove, log: log, places: newPlaces(dir), cleanups: newCleanups(slots)}
}

// Dir returns the directory that has all workspaces.
func (m *Manager) Dir() string { return m.places.dir }

// Guard returns the file on which a supervisor must hold a shared lock while its job runs.
func (m *Manager) Guard() string { return filepath.Join(m.dir, guardFile) }

// EndLeftovers waits for the job processes that an earlier agent process left running, and kills those that remain.
func (m *Manager) EndLeftovers(ctx context.Context) error { return awaitLeftovers(ctx, m.dir) }

// RemoveLeftovers removes the workspaces of an earlier agent, with the caches that its jobs held.
func (m *Manager) RemoveLeftovers() error {
	m.places.removeLinks()
	for _, dir := range m.places.runtimeDirs().List() {
		m.discard(dir)
	}
	return m.remove(m.Dir())
}

// Create makes the directories of an attempt. The family argument identifies the group of jobs that share caches, and may be empty. If
// shortTemp is true, the path of TMPDIR is short enough for Unix sockets. The caller must release the workspace, even after an error.
func (m *Manager) Create(ctx context.Context, lease, family string, shortTemp bool) (*Workspace, error) {
	m.cleanups.await(ctx, family)
	w := m.places.take(lease, family)
	err := m.remove(w.Root) // Clear the path first, because a crashed agent may have left files there.
	if err == nil {
		err = w.create()
	}
	if err == nil {
		err = m.places.link(w, shortTemp)
	}
	if err != nil {
		return w, fmt.Errorf("working directory: %w", err)
	}
	return w, nil
}

// AddRuntimeDir adds an XDG_RUNTIME_DIR to a job's variables, if rootless Podman would need one.
func (m *Manager) AddRuntimeDir(w *Workspace, env map[string]string) {
	dir, err := m.places.runtimeDirs().Add(env)
	if err != nil {
		m.log.Warn("a job gets no XDG_RUNTIME_DIR, so its Podman may have no network", "err", err)
	}
	w.runtimeDir = dir
}

// Release removes a workspace in the background. No process may still be running in it. If "keep" is not nil, Release first waits
// for TidyDelay and then calls keep. The wait is cut short if another job needs the same caches. "done" is called after the removal.
func (m *Manager) Release(w *Workspace, keep, done func()) {
	wanted, release := m.cleanups.hold(w.family)
	ended := m.cleanups.start(func() {
		defer done()
		defer release()
		if w.runtimeDir != "" {
			m.discard(w.runtimeDir)
		}
		if keep != nil {
			select {
			case <-wanted:
			case <-time.After(TidyDelay):
			}
			keep()
		}
		// Rename the directory before deleting it. The next job with the same caches needs this path, and must
		// not wait while a large tree is deleted.
		moved := filepath.Join(m.Dir(), w.lease+".ended")
		if w.family != "" && os.Rename(w.Root, moved) == nil {
			m.places.release(w, true)
			release()
			m.discard(moved)
			return
		}
		removed := m.discard(w.Root)
		m.places.release(w, removed)
	})
	if keep == nil {
		select {
		case <-ended:
		case <-time.After(cleanupWait):
		}
	}
}

func (m *Manager) discard(dir string) (removed bool) {
	err := m.remove(dir)
	if err != nil {
		m.log.Warn("a job's directory could not be removed", "err", err)
	}
	return err == nil
}

// Hurry starts the cleanup of all released workspaces now, without waiting for TidyDelay.
func (m *Manager) Hurry() { m.cleanups.hurry("") }

// Wait returns when all released workspaces are removed.
func (m *Manager) Wait() { m.cleanups.running.Wait() }
