// Keeping the layers that jobs have built, and the caches that have files of rootless Podman's subordinate users.

package agent

import (
	"context"
	"errors"
	"io/fs"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

func (j job) holdsLayers(name string) bool { return j.Image == "" && layers.InCache(name) }

// reclaim makes the agent's user the owner of a tree again, after a container gave files to others.
func (a *Agent) reclaim(dir string) {
	reclaim := a.runtimes.Reclaim
	if a.cfg.Containers != nil && !a.cfg.Containers.UsesRootDocker() {
		reclaim = a.cfg.Containers.Reclaim // it has the operator's options
	}
	a.warn("a container's files could not be reclaimed", reclaim(dir))
}

func (a *Agent) copyCache(ctx context.Context, from, to string, hasLayers bool) error {
	if !hasLayers {
		if err := cache.Copy(ctx, from, to); !errors.Is(err, fs.ErrPermission) {
			return err
		}
		if err := a.workspaceAt(to).remove(); err != nil {
			return err
		}
	}
	return a.runtimes.Copy(ctx, from, to)
}

func (a *Agent) cacheSize(dir string) (int64, error) {
	bytes, err := cache.Size(dir)
	if errors.Is(err, fs.ErrPermission) {
		if bytes, failed := a.runtimes.Size(dir); failed == nil { // else the first error names the file
			return bytes, nil
		}
	}
	return bytes, err
}

// keepLayers tidies the store of rootless Podman in a job's HOME, and keeps it as a cache.
func (a *Agent) keepLayers(c heldCache, w workspace) error {
	if store, err := realDir(w.path(homePart), layers.Store, false); err == nil { // else Podman has not run
		a.warn("old images could not be removed from a job's store", a.runtimes.TidyOwn(store, a.imageRetention()))
		if err := container.ForgetPlace(store); err != nil {
			return err
		}
	}
	return a.keepCache(c, w)
}

// tidySharedStores removes old images from the machine's stores after jobs have used images, until ctx ends.
func (a *Agent) tidySharedStores(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.usedImages:
		}
		if backoff.Sleep(ctx, cleanupRest) == nil {
			a.runtimes.TidyShared(ctx, a.imageRetention(), a.log)
		}
	}
}

func (a *Agent) imageRetention() layers.Retention {
	keep := layers.Retention{Space: a.cfg.CacheSpace, Running: func(lease string) bool {
		a.mu.Lock()
		defer a.mu.Unlock()
		return a.attempts[lease] != nil && a.attempts[lease].phase == phaseRunning
	}}
	if address := a.registry.Address(); address != "" {
		keep.Repository = address + imageRepository
	}
	return keep
}
