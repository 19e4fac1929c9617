// A job's caches: put in place after its inputs, and kept after its outputs.
//
// No process of the job runs at either time, so a path that was checked for links stays as it is.
// A cache never fails a job: what goes wrong is a line in its log.

package agent

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
)

const (
	cacheDir          = "cache"
	defaultCacheSpace = 10 << 30
)

// newCacheStore keeps twice as much of the disk free as the amount below which jobs are killed.
func newCacheStore(cfg AgentConfig) *cache.Store {
	return cache.NewStore(filepath.Join(cfg.Dir, cacheDir), cfg.CacheSpace, 2*cfg.DiskFree)
}

// cacheFamily names the jobs that may get one another's caches; "" for a job without any.
func (j job) cacheFamily() string {
	if len(j.Caches) == 0 {
		return ""
	}
	return cmp.Or(j.CacheFallback, j.CacheScope)
}

// cacheKey includes the image, since what was compiled for one seldom runs in another.
func (j job) cacheKey(scope, name string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q", scope, j.Image, name))
	return fmt.Sprintf("%x", sum[:16])
}

// heldCache is a cache in a job's directories.
type heldCache struct {
	name      string // as the job wrote it
	base, rel string // HOME or the working directory, and the path below it
	item      cache.Item
	inputs    []string     // names in it that came with the source or a need
	layers    bool         // it has the store of rootless Podman
	memory    cache.Memory // is kept with it
}

// jobCaches are the caches that are to be kept, and the files that they are used with.
type jobCaches struct {
	held   []heldCache
	inputs *cache.Inputs
}

// restoreCaches gives the job a directory for each cache, and its files such times that no changed one looks built.
// After an error the job must not run.
func (a *Agent) restoreCaches(ctx context.Context, j job, w workspace, log io.Writer) (all jobCaches, err error) {
	if len(j.Caches) == 0 {
		return all, nil
	}
	if !slices.Equal(j.Caches, []string{layers.Cache}) { // Podman goes by the content of files, and not by their times
		if all.inputs, err = cache.ReadInputs(ctx, w.path(jobPart)); err != nil {
			return all, fmt.Errorf("the job's files cannot be read: %w", err)
		}
	}
	var restored []cache.Memory
	for i, name := range j.Caches {
		c := heldCache{name: name, base: w.path(jobPart), rel: name, layers: j.holdsLayers(name)}
		if rel, inHome := strings.CutPrefix(name, "~/"); inHome {
			c.base, c.rel = w.path(homePart), rel
		}
		dest, err := realDir(c.base, c.rel, true)
		if err == nil && (j.CacheScope == "" || a.cfg.CacheSpace < 0) {
			_, _ = fmt.Fprintf(log, "== cache %s: empty, and will not be kept\n", name)
			continue
		}
		staged, state := fmt.Sprintf("%s/cache-%d", w.path(stagePart), i), ""
		var memory *cache.Memory
		if err == nil {
			state, memory, err = a.stageCache(ctx, j, name, staged)
		}
		if err == nil {
			c.inputs, err = underlay(staged, dest)
		}
		if err != nil {
			_, _ = fmt.Fprintf(log, "== warning: the cache %s is not used: %v\n", name, err)
			continue
		}
		_, _ = fmt.Fprintf(log, "== cache %s: %s\n", name, state)
		c.item = cache.Item{Key: j.cacheKey(j.CacheScope, name), Slot: j.place.slot, Derived: j.CacheFallback != ""}
		if all.held = append(all.held, c); memory != nil {
			restored = append(restored, *memory)
		}
	}
	if all.inputs == nil {
		return all, nil
	}
	if err := all.inputs.SetTimes(ctx, restored); err != nil {
		return all, fmt.Errorf("the times of the job's files cannot be set: %w", err)
	}
	return all, nil
}

// stageCache makes the directory staged from the best that the store has, and says what that was. An empty one has no memory.
func (a *Agent) stageCache(ctx context.Context, j job, name, staged string) (state string, _ *cache.Memory, err error) {
	if taken, found := a.caches.Take(j.cacheKey(j.CacheScope, name), j.place.slot, staged); found {
		return "restored, " + sizeText(taken.Bytes), &taken.Memory, nil
	}
	// The job's own is still in the store if a pull request is copying it.
	for _, from := range [][2]string{{j.CacheScope, "restored, "}, {j.CacheFallback, "copied from the default branch, "}} {
		if from[0] == "" {
			continue
		}
		copied, found, err := a.caches.Read(j.cacheKey(from[0], name), j.place.slot, func(dir string) error {
			return a.copyCache(ctx, dir, staged, j.holdsLayers(name))
		})
		if err != nil {
			return fmt.Sprintf("empty, because copying failed: %v", err), nil, cmp.Or(a.workspaceAt(staged).remove(), os.Mkdir(staged, 0o755))
		}
		if found {
			return from[1] + sizeText(copied.Bytes), &copied.Memory, nil
		}
	}
	return "empty", nil, os.Mkdir(staged, 0o755)
}

// underlay replaces the directory dest with staged. What dest held stays, over the cache's entries of the same names.
func underlay(staged, dest string) (inputs []string, err error) {
	there, err := os.ReadDir(dest)
	if err != nil {
		return nil, err
	}
	for _, e := range there {
		inputs = append(inputs, e.Name())
		if err := removeAll(filepath.Join(staged, e.Name())); err != nil {
			return nil, err
		}
	}
	for i, name := range inputs {
		if err := os.Rename(filepath.Join(dest, name), filepath.Join(staged, name)); err != nil {
			for _, moved := range inputs[:i] { // the job needs its inputs more than its cache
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

// keepCaches puts the caches back into the store, if the job left them whole. It returns a store of layers
// instead, which takes too long to keep before the result.
func (a *Agent) keepCaches(all jobCaches, w workspace, whole bool, log io.Writer) (deferred *heldCache) {
	var memory cache.Memory
	if whole && all.held != nil && all.inputs != nil {
		memory = all.inputs.Unchanged()
	}
	for _, c := range all.held {
		err := errors.New("the job did not end by itself")
		if c.memory = memory; whole && c.layers && deferred == nil {
			deferred, err = &c, nil
		} else if whole {
			err = a.keepCache(c, w)
		}
		if err != nil {
			_, _ = fmt.Fprintf(log, "== warning: the cache %s is not kept: %v\n", c.name, err)
		}
	}
	return deferred
}

func (a *Agent) keepCache(c heldCache, w workspace) error {
	dir, err := realDir(c.base, c.rel, false)
	if err != nil {
		return err
	}
	for _, name := range c.inputs { // or a file that a later commit deletes would come back
		if err := removeAll(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	bytes, err := a.cacheSize(dir)
	if err != nil {
		return err
	}
	kept, err := a.caches.Put(c.item, bytes, c.memory, dir, w.path(stagePart))
	if err == nil && !kept {
		err = fmt.Errorf("there is no room for its %s on the disk or within the agent's --max-cache of %s", sizeText(bytes), sizeText(a.cfg.CacheSpace))
	}
	return err
}

// realDir returns base/rel if every part of it is a directory and no link, and makes each writable, as a rename needs.
func realDir(base, rel string, create bool) (string, error) {
	if !filepath.IsLocal(rel) || filepath.Clean(rel) == "." {
		return "", errors.New("its path is not below the job's directories")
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

func sizeText(bytes int64) string { return humanize.IBytes(uint64(bytes)) }
