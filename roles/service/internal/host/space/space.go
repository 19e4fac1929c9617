// Package space measures what takes up the space on a host's disk, as du -x does, but within a time limit.
package space

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	entriesPerRead = 256 // bounds the memory for a folder with millions of files
	maxDepth       = 64  // bounds the number of open folders
)

// Part is one category of files to measure, such as an environment's volumes, with the paths that hold them.
type Part struct {
	model.DiskContent
	Roots []string
}

// Measure returns the disk usage of each of the given parts, largest first. Each part is a set of directories, all
// of which must be on disk d. If one directory is inside another, its files count only for the inner one. Each part
// gets at most half of the time that is left of `limit`, so a huge part cannot keep the others from being measured.
func Measure(ctx context.Context, d model.Disk, parts []Part, limit time.Duration) (contents []model.DiskContent) {
	owners := map[fileID]string{}
	for _, p := range parts {
		for _, root := range p.Roots {
			if info, err := os.Stat(root); err == nil {
				owners[idOf(info)] = cmp.Or(owners[idOf(info)], root)
			}
		}
	}
	end := time.Now().Add(limit)
	other := model.DiskContent{Kind: model.ContentOther, Path: mountPoint(d.Path), Bytes: d.Size - d.Free, Files: d.Inodes - d.FreeInodes}
	for _, p := range parts {
		w := walk{owners: owners, sum: p.DiskContent, until: time.Now().Add(time.Until(end) / 2)}
		for _, root := range p.Roots {
			// Count each folder only once, even if several paths lead to it. Use Stat rather than Lstat, because such a path may be a symlink.
			if info, err := os.Stat(root); err == nil && owners[idOf(info)] == root {
				w.add(ctx, root, info, 0)
			}
		}
		other.Bytes, other.Files = max(0, other.Bytes-w.sum.Bytes), max(0, other.Files-w.sum.Files)
		other.Partial = other.Partial || w.sum.Partial
		if w.sum.Files > 0 {
			contents = append(contents, w.sum)
		}
	}
	largestFirst := func(a, b model.DiskContent) int { return cmp.Compare(d.Share(b), d.Share(a)) }
	slices.SortStableFunc(contents, largestFirst)
	contents = append(contents[:min(len(contents), model.MaxDiskContents-1)], other)
	slices.SortStableFunc(contents, largestFirst)
	return contents
}

// mountPoint returns the outermost folder above dir that is on the same file system, or "" if dir does not exist.
func mountPoint(dir string) string {
	dir, _ = filepath.EvalSymlinks(dir)
	inner, err := os.Stat(dir)
	for err == nil && dir != filepath.Dir(dir) {
		if outer, err := os.Stat(filepath.Dir(dir)); err != nil || idOf(outer).device != idOf(inner).device {
			break
		}
		dir = filepath.Dir(dir)
	}
	return dir
}

type fileID struct{ device, inode uint64 }

func idOf(info fs.FileInfo) fileID {
	stat := info.Sys().(*syscall.Stat_t)
	return fileID{uint64(stat.Dev), stat.Ino}
}

// walk adds up the sizes of the files of one Part.
type walk struct {
	owners map[fileID]string // the root directories of all Parts, by file id
	until  time.Time
	sum    model.DiskContent
}

// add counts the blocks that a file has allocated, so holes in sparse files count as nothing. Hard links to one file share its blocks.
func (w *walk) add(ctx context.Context, path string, info fs.FileInfo, depth int) {
	stat := info.Sys().(*syscall.Stat_t)
	w.sum.Files++
	if !info.IsDir() {
		w.sum.Bytes += stat.Blocks * 512 / max(1, int64(stat.Nlink))
		return
	}
	w.sum.Bytes += stat.Blocks * 512
	err := w.addEntries(ctx, path, idOf(info), depth)
	w.sum.Partial = w.sum.Partial || err != nil && !errors.Is(err, fs.ErrNotExist)
}

var errLimit = errors.New("the scan has reached its limit of time or folder depth")

// addEntries sums the disk usage of a folder's entries. It does not enter other file systems.
// Otherwise a container's image would be counted again through the container's overlay mount.
func (w *walk) addEntries(ctx context.Context, path string, id fileID, depth int) error {
	flags := os.O_RDONLY | syscall.O_DIRECTORY
	if depth > 0 { // Do not follow symlinks below the root. A running service could replace one of its folders with a symlink during the walk.
		flags |= syscall.O_NOFOLLOW
	}
	dir, err := os.OpenFile(path, flags, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	for depth < maxDepth && ctx.Err() == nil && time.Now().Before(w.until) {
		entries, err := dir.Readdir(entriesPerRead)
		for _, entry := range entries {
			if child := idOf(entry); child.device == id.device && w.owners[child] == "" {
				w.add(ctx, filepath.Join(path, entry.Name()), entry, depth+1)
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
	return errLimit
}
