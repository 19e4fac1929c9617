// This file restores a job's caches, after its inputs are unpacked.

package jobcache

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/units"
)

// heldCache is a cache that has been restored into a job's directories.
type heldCache struct {
	name      string // as in the job's specification
	base, rel string // HOME or the working directory, and the path below it
	item      cache.Item
	inputs    []string     // the entries of this directory that came from the job's source tree or from another job's output
	layers    bool         // the cache contains the image store of rootless Podman
	memory    cache.Memory // stored together with the cache
}

// Held lists the caches that a job is using and that will be saved afterwards, together with the job's input files.
type Held struct {
	held   []heldCache
	inputs *cache.Inputs
}

// Restore gives the job a directory for each of its caches. It also sets the modification times of the job's files,
// so that build tools notice everything that differs from the cached build. If Restore fails, the job must not run.
func (m *Manager) Restore(ctx context.Context, j model.Extras, w *workspace.Workspace, log io.Writer) (all Held, err error) {
	if len(j.Caches) == 0 {
		return all, nil
	}
	// Skip reading the job's files if its only cache is Podman's layer cache. Podman compares contents, so it does not depend on modification times.
	if !slices.Equal(j.Caches, []string{layers.Cache}) {
		if all.inputs, err = cache.ReadInputs(ctx, w.Path(workspace.Job)); err != nil {
			return all, fmt.Errorf("the job's files cannot be read: %w", err)
		}
	}
	var restored []cache.Memory
	for i, name := range j.Caches {
		c := heldCache{name: name, base: w.Path(workspace.Job), rel: name, layers: holdsLayers(j, name)}
		if rel, inHome := strings.CutPrefix(name, "~/"); inHome {
			c.base, c.rel = w.Path(workspace.Home), rel
		}
		dest, err := realDir(c.base, c.rel, true)
		if err == nil && (j.CacheScope == "" || m.cfg.Space < 0) {
			_, _ = fmt.Fprintf(log, "== cache %s: empty, and will not be kept\n", name)
			continue
		}
		staged, state := fmt.Sprintf("%s/cache-%d", w.Path(workspace.Stage), i), ""
		var memory *cache.Memory
		if err == nil {
			state, memory, err = m.stageCache(ctx, j, w.Slot, name, staged)
		}
		if err == nil {
			c.inputs, err = underlay(staged, dest)
		}
		if err != nil {
			_, _ = fmt.Fprintf(log, "== warning: the cache %s is not used: %v\n", name, err)
			continue
		}
		_, _ = fmt.Fprintf(log, "== cache %s: %s\n", name, state)
		c.item = cache.Item{Key: cacheKey(j, j.CacheScope, name), Slot: w.Slot, Derived: j.CacheFallback != ""}
		all.held = append(all.held, c)
		if memory != nil {
			restored = append(restored, *memory)
		}
	}
	if all.inputs == nil {
		return all, nil
	}
	if err := all.inputs.SetTimes(ctx, restored); err != nil {
		return all, fmt.Errorf("the modification times of the job's files cannot be set: %w", err)
	}
	return all, nil
}

// stageCache restores the best matching cache into the staging directory, and returns a description
// for the job's log. The *cache.Memory is nil if the cache starts empty.
func (m *Manager) stageCache(ctx context.Context, j model.Extras, slot int, name, staged string) (state string, _ *cache.Memory, err error) {
	if taken, found := m.cfg.Store.Take(cacheKey(j, j.CacheScope, name), slot, staged); found {
		return "restored, " + units.Bytes(taken.Bytes), &taken.Memory, nil
	}
	// Take also fails if the cache exists but a pull request's job is copying it. So try to copy this
	// job's own cache, and only then fall back to the default branch's cache.
	for _, from := range []struct{ scope, state string }{{j.CacheScope, "restored, "}, {j.CacheFallback, "copied from the default branch, "}} {
		if from.scope == "" {
			continue
		}
		copied, found, err := m.cfg.Store.Read(cacheKey(j, from.scope, name), slot, func(dir string) error {
			return m.copyCache(ctx, dir, staged, holdsLayers(j, name))
		})
		if err != nil {
			state := fmt.Sprintf("empty, because copying failed: %v", err)
			if err := m.cfg.Remove(staged); err != nil {
				return state, nil, err
			}
			return state, nil, os.Mkdir(staged, 0o755)
		}
		if found {
			return from.state + units.Bytes(copied.Bytes), &copied.Memory, nil
		}
	}
	return "empty", nil, os.Mkdir(staged, 0o755)
}

func (m *Manager) copyCache(ctx context.Context, from, to string, hasLayers bool) error {
	if !hasLayers {
		if err := cache.Copy(ctx, from, to); !errors.Is(err, fs.ErrPermission) {
			return err
		}
		if err := m.cfg.Remove(to); err != nil {
			return err
		}
	}
	return m.cfg.Runtimes.Copy(ctx, from, to)
}

// underlay moves a restored cache from the directory "staged" to dest. Entries that already exist in dest are kept instead of the cache's.
func underlay(staged, dest string) (inputs []string, err error) {
	there, err := os.ReadDir(dest)
	if err != nil {
		return nil, err
	}
	for _, e := range there {
		inputs = append(inputs, e.Name())
		if err := workspace.RemoveAll(filepath.Join(staged, e.Name())); err != nil {
			return nil, err
		}
	}
	for i, name := range inputs {
		if err := os.Rename(filepath.Join(dest, name), filepath.Join(staged, name)); err != nil {
			for _, moved := range inputs[:i] { // Move the inputs back, because the job can run without its cache but not without them.
				err = errors.Join(err, os.Rename(filepath.Join(staged, moved), filepath.Join(dest, moved)))
			}
			return nil, err
		}
	}
	if err := os.Remove(dest); err != nil {
		return nil, err
	}
	return inputs, os.Rename(staged, dest)
}

// realDir returns base/rel if each of its components is a directory and not a symlink. It makes each writable, as a
// rename requires.
func realDir(base, rel string, create bool) (string, error) {
	if !filepath.IsLocal(rel) || filepath.Clean(rel) == "." {
		return "", errors.New("the cache's path is not inside the job's directories")
	}
	dir, shown := base, ""
	for part := range strings.SplitSeq("./"+filepath.Clean(rel), "/") {
		dir, shown = filepath.Join(dir, part), filepath.Join(shown, part)
		info, err := os.Lstat(dir)
		switch {
		case errors.Is(err, fs.ErrNotExist) && create:
			err = os.Mkdir(dir, 0o755)
		case errors.Is(err, fs.ErrNotExist):
			err = fmt.Errorf("the job has removed %s", shown)
		case err != nil:
		case !info.IsDir():
			err = fmt.Errorf("%s is a link or a file, not a directory", shown)
		case info.Mode().Perm()&0o700 != 0o700:
			err = os.Chmod(dir, info.Mode().Perm()|0o700)
		}
		if err != nil {
			return "", err
		}
	}
	return dir, nil
}
