// Package layers manages the container image layers that jobs build and pull, which stay on the agent for the next build and must not pile up.
//
// Without root, Podman keeps them below the job's HOME, so that folder is a cache, and its files may belong to subordinate users. Podman
// as root and Docker have one store for the whole machine, from which only the jobs' own images are removed.
package layers

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/container"
)

// Cache is rootless Podman's data folder, in the form that a job uses to name a cached path. Store is Podman's image store, relative to HOME.
const (
	Cache = "~/.local/share/containers"
	Store = ".local/share/containers/storage"
)

const (
	// timeout limits how long the container runtime may work on one image store.
	timeout = 10 * time.Minute
	// untaggedLife is how long a job's own image store keeps untagged images, such as intermediate build stages.
	untaggedLife = 7 * 24 * time.Hour
)

// InCache reports whether the named cache contains rootless Podman's folder, or a part of it.
func InCache(name string) bool {
	return os.Getuid() != 0 && (strings.HasPrefix(name+"/", Cache+"/") || strings.HasPrefix(Cache, name+"/"))
}

// WithCache adds the folder of Podman's image layers (the constant Cache) to a job's cache paths. It adds
// nothing if a path already covers that folder, or if this machine does not need it, for example without Podman.
func WithCache(caches []string) []string {
	if _, err := exec.LookPath("podman"); err != nil || !InCache(Cache) || slices.ContainsFunc(caches, InCache) {
		return caches
	}
	return append(slices.Clip(caches), Cache)
}

// Runtimes caches a client for each container runtime on the machine. A job may use a runtime even if
// its agent does not run jobs in containers. The zero value is ready to use.
type Runtimes struct {
	opened sync.Map // maps a program's name to its *container.Runtime
}

// use calls work with podman or docker.
func (rs *Runtimes) use(ctx context.Context, program string, work func(context.Context, *container.Runtime) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if r, ok := rs.opened.Load(program); ok {
		return work(ctx, r.(*container.Runtime))
	}
	r, err := container.Open(ctx, []string{program}, nil)
	if err != nil {
		return err
	}
	rs.opened.Store(program, r)
	return work(ctx, r)
}

// Reclaim uses Podman to return the ownership of dir and its contents to this process's user.
func (rs *Runtimes) Reclaim(dir string) error {
	return rs.use(context.Background(), "podman", func(ctx context.Context, r *container.Runtime) error { return r.Reclaim(ctx, dir) })
}

// Copy copies a tree with its owners and its overlay whiteouts.
func (rs *Runtimes) Copy(ctx context.Context, from, to string) error {
	return rs.use(ctx, "podman", func(ctx context.Context, r *container.Runtime) error { return r.CopyTree(ctx, from, to) })
}

// Size returns the size of a directory tree. It uses Podman, so that it can also read the directories that belong to a container's users.
func (rs *Runtimes) Size(dir string) (bytes int64, err error) {
	err = rs.use(context.Background(), "podman", func(ctx context.Context, r *container.Runtime) (err error) {
		bytes, err = r.TreeSize(ctx, dir)
		return err
	})
	return bytes, err
}

// Retention is the policy for keeping the container images of jobs. Their tags have the form SERIES-LEASE.
// SERIES is the same for all builds of one image, and LEASE is a lease id, which sorts by time.
type Retention struct {
	Repository string // the repository name of the jobs' images; "" if no job has used images yet
	Space      int64  // the maximum total size of the kept images, in bytes
	Running    func(lease string) bool
}

// TidyOwn removes old images from a job's private Podman image store.
func (rs *Runtimes) TidyOwn(store string, keep Retention) error {
	return rs.use(context.Background(), "podman", func(ctx context.Context, r *container.Runtime) error {
		return r.InStore(store, func(own *container.Runtime) error {
			return errors.Join(keep.apply(ctx, own), own.RemoveUntagged(ctx, untaggedLife))
		})
	})
}

// TidyShared removes old container images from the machine-wide image stores of Podman and Docker.
func (rs *Runtimes) TidyShared(ctx context.Context, keep Retention, log *slog.Logger) {
	for _, program := range []string{"podman", "docker"} {
		if program == "podman" && os.Getuid() != 0 {
			continue
		}
		// A failure to reach the runtime is logged only at debug level, because it just means that this machine does not use that runtime.
		level := slog.LevelDebug
		err := rs.use(ctx, program, func(ctx context.Context, r *container.Runtime) error {
			level = slog.LevelWarn
			return keep.apply(ctx, r)
		})
		if err != nil && ctx.Err() == nil {
			log.Log(ctx, level, "old images could not be removed", "runtime", program, "err", err)
		}
	}
}

func (keep Retention) apply(ctx context.Context, r *container.Runtime) error {
	if keep.Repository == "" {
		return nil
	}
	sizes, err := r.Tags(ctx, keep.Repository)
	if err != nil {
		return err
	}
	maps.DeleteFunc(sizes, func(tag string, _ int64) bool { return keep.Running(leaseOf(tag)) })
	for _, tag := range oldImages(sizes, keep.Space) {
		unlock := container.LockNames(ctx)
		err = errors.Join(err, r.RemoveImage(ctx, keep.Repository+":"+tag))
		unlock()
	}
	return err
}

func leaseOf(tag string) string {
	_, lease, _ := strings.Cut(tag, "-")
	return lease
}

// oldImages returns the image tags to delete, given each tag's image size. Tags with the same prefix before "-" form a series, of
// which at most one tag is kept. It keeps tags from newest to oldest, skipping any whose image no longer fits into `space` bytes.
func oldImages(sizes map[string]int64, space int64) (old []string) {
	kept := map[string]bool{}
	newestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(leaseOf(b), leaseOf(a)), cmp.Compare(a, b)) }
	for _, tag := range slices.SortedFunc(maps.Keys(sizes), newestFirst) {
		if series, _, _ := strings.Cut(tag, "-"); kept[series] || sizes[tag] > space {
			old = append(old, tag)
		} else {
			kept[series], space = true, space-sizes[tag]
		}
	}
	return old
}
