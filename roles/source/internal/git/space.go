// This file limits the disk space of mirrors, which share a disk with the Raft log. A reserve is kept free, and unneeded mirrors are deleted.

package git

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	maxReserve   = 2 << 30 // in bytes; on a small disk the reserve is a tenth of its size
	reserveEvery = 200 * time.Millisecond
	idleAfter    = time.Hour           // a mirror idle for this long may be deleted to make room for a fetch
	unusedAfter  = 14 * 24 * time.Hour // a mirror unused for this long is always deleted
)

var errNoRoom = errors.New("the daemon's disk has no room for the repository's mirror")

func diskSpace(dir string) (free, size int64, err error) {
	var st unix.Statfs_t
	err = unix.Statfs(dir, &st)
	return int64(st.Bavail) * int64(st.Bsize), int64(st.Blocks) * int64(st.Bsize), err
}

// checkReserve returns an errNoRoom if the free disk space is below the reserve.
func (g *Git) checkReserve() error {
	free, size, err := g.disk(g.dir)
	if reserve := min(size/10, maxReserve); err == nil && free < reserve {
		return fmt.Errorf("%w: %d MiB are reserved for Raft; make room in the file system of %s", errNoRoom, reserve>>20, g.dir)
	}
	return nil
}

// makeRoom deletes idle mirrors, the longest unused first, until the free disk space exceeds the reserve.
func (g *Git) makeRoom() error {
	if g.checkReserve() == nil {
		return nil
	}
	all := g.onDisk("*")
	slices.SortFunc(all, func(x, y *Mirror) int { return x.usedAt().Compare(y.usedAt()) })
	for _, m := range all {
		if time.Since(m.usedAt()) > idleAfter && g.checkReserve() != nil {
			_ = m.unlessBusy(m.discard) // The error is ignored, because the check below reports a remaining lack of space.
		}
	}
	return g.checkReserve()
}

// withinReserve calls write, which writes to a Git mirror. It cancels write's context if the free disk space drops to the reserved minimum.
func (g *Git) withinReserve(ctx context.Context, write func(context.Context) error) error {
	if err := g.makeRoom(); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	watch := tasks.Children{Abort: stop}
	watch.Go(func() {
		tick := time.NewTicker(reserveEvery)
		defer tick.Stop()
		for ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-tick.C:
				if err := g.makeRoom(); err != nil {
					stop(err)
				}
			}
		}
	})
	defer func() { stop(nil); watch.Wait() }()
	return write(ctx)
}

// unlessBusy calls the function change, unless a fetch is writing to the mirror.
func (m *Mirror) unlessBusy(change func() error) error {
	select {
	case m.writing <- struct{}{}:
		defer func() { <-m.writing }()
		return change()
	default:
		return nil
	}
}

// touch records that the mirror was used by updating the modification time of its HEAD file, which survives a restart.
func (m *Mirror) touch() {
	m.used.Store(true)
	// An error is harmless, because the time only decides which mirror is deleted first.
	_ = os.Chtimes(filepath.Join(m.dir, "HEAD"), time.Time{}, time.Now())
}

func (m *Mirror) usedAt() time.Time {
	info, err := os.Stat(filepath.Join(m.dir, "HEAD"))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// removeLeftovers deletes the half-written packs and objects of a git that was killed. The caller must hold the lock m.writing.
func (m *Mirror) removeLeftovers() {
	for _, pattern := range []string{"objects/pack/tmp_*", "objects/pack/.tmp-*", "objects/tmp_*", "objects/??/tmp_*"} {
		for _, path := range glob(m.dir, pattern) {
			_ = os.RemoveAll(path) // The error is ignored, because the next failed fetch or cleanup tries again.
		}
	}
}

// glob matches pattern below dir. Special characters in dir are taken literally.
func glob(dir, pattern string) (paths []string) {
	names, _ := fs.Glob(os.DirFS(dir), pattern) // Glob cannot fail, because the patterns are valid.
	for _, name := range names {
		paths = append(paths, filepath.Join(dir, name))
	}
	return paths
}

func (g *Git) onDisk(repository string) (all []*Mirror) {
	for _, dir := range glob(g.dir, repository+"/*.git") {
		all = append(all, g.mirrorAt(dir))
	}
	return all
}

// Repositories returns the ids of the repositories that have a mirror on this daemon.
func (g *Git) Repositories() (ids []int64) {
	for _, dir := range glob(g.dir, "*") {
		if id, err := strconv.ParseInt(filepath.Base(dir), 10, 64); err == nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// Tidy deletes the Git mirrors that are unused or whose repositories are gone. In the remaining mirrors, it removes leftover files and garbage.
func (g *Git) Tidy(ctx context.Context, gone func(repository int64) bool) (err error) {
	for _, id := range g.Repositories() {
		name := strconv.FormatInt(id, 10)
		for _, m := range g.onDisk(name) {
			err = errors.Join(err, m.unlessBusy(func() error { return m.tidy(ctx, gone(id)) }))
		}
		for _, dir := range glob(g.dir, name+"/history-*") { // These are left by a daemon that was killed while packing.
			if info, missing := os.Stat(dir); missing == nil && time.Since(info.ModTime()) > idleAfter {
				err = errors.Join(err, os.RemoveAll(dir))
			}
		}
		if gone(id) {
			// The error is ignored. Remove fails if a mirror in the folder is still in use, and the next Tidy tries again.
			_ = os.Remove(filepath.Join(g.dir, name))
		}
	}
	return errors.Join(err, g.makeRoom())
}

func (m *Mirror) tidy(ctx context.Context, gone bool) error {
	if gone || time.Since(m.usedAt()) > unusedAfter {
		return m.discard()
	}
	defer m.removeLeftovers()
	if !m.used.Swap(false) {
		return nil
	}
	return m.git.withinReserve(ctx, func(ctx context.Context) error {
		_, err := m.run(ctx, m.command("gc", "--auto", "--quiet"))
		return err
	})
}
