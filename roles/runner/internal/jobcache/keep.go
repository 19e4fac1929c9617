// This file saves a job's caches in the agent's cache store, after the job's outputs have been uploaded.

package jobcache

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
	"github.com/forgeyard/forgeyard/transport/units"
)

// Keep saves a job's caches on the agent, but only if `whole` says that they are consistent. Saving container layers is slow and must
// not delay the job's result, so the returned function does that. If the function is not nil, call it before removing the workspace.
func (m *Manager) Keep(all Held, w *workspace.Workspace, whole bool, log io.Writer) (keepLayers func()) {
	var memory cache.Memory
	if whole && all.held != nil && all.inputs != nil {
		memory = all.inputs.Unchanged()
	}
	for _, c := range all.held {
		c.memory = memory
		var err error
		switch {
		case !whole:
			err = errors.New("the job did not exit normally")
		case c.layers && keepLayers == nil:
			keepLayers = func() {
				if err := m.keepLayers(c, w); err != nil {
					m.cfg.Logger.Warn("a job's image layers could not be saved in the cache", "err", err)
				}
			}
		default:
			err = m.keepCache(c, w)
		}
		if err != nil {
			_, _ = fmt.Fprintf(log, "== warning: the cache %s is not kept: %v\n", c.name, err)
		}
	}
	return keepLayers
}

func (m *Manager) keepCache(c heldCache, w *workspace.Workspace) error {
	dir, err := realDir(c.base, c.rel, false)
	if err != nil {
		return err
	}
	for _, name := range c.inputs { // Do not cache inputs, or a file that a later commit deletes would reappear.
		if err := workspace.RemoveAll(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	bytes, err := m.cacheSize(dir)
	if err != nil {
		return err
	}
	kept, err := m.cfg.Store.Put(c.item, bytes, c.memory, dir, w.Path(workspace.Stage))
	if err == nil && !kept {
		err = fmt.Errorf("there is no room for the cache (%s) on the disk or within the agent's --max-cache of %s",
			units.Bytes(bytes), units.Bytes(m.cfg.Space))
	}
	return err
}

// keepLayers removes old images from rootless Podman's storage in a job's HOME, and saves that storage as a cache.
func (m *Manager) keepLayers(c heldCache, w *workspace.Workspace) error {
	if store, err := realDir(w.Path(workspace.Home), layers.Store, false); err == nil { // The directory exists only if Podman has run.
		if err := m.cfg.Runtimes.TidyOwn(store, m.cfg.Retention()); err != nil {
			m.cfg.Logger.Warn("old images could not be removed from a job's layer store", "err", err)
		}
		if err := container.ForgetPlace(store); err != nil {
			return err
		}
	}
	return m.keepCache(c, w)
}

func (m *Manager) cacheSize(dir string) (int64, error) {
	bytes, err := cache.Size(dir)
	if errors.Is(err, fs.ErrPermission) {
		if bytes, failed := m.cfg.Runtimes.Size(dir); failed == nil { // If this fails too, keep the first error, which names the file.
			return bytes, nil
		}
	}
	return bytes, err
}
