// This file measures and copies directory trees, without following symlinks.

package cache

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

const (
	// BlockSize is the minimum size counted for a file, so that the limit also covers many empty files.
	BlockSize = 4096
	// maxEntrySize caps the size counted for one file. Without the cap, huge sparse files could overflow the total.
	maxEntrySize = 1 << 42
)

type inode struct{ device, number uint64 }

// sharedInode returns a file's inode, and reports whether it has several hard links.
func sharedInode(info fs.FileInfo) (id inode, shared bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok || st.Nlink < 2 || !info.Mode().IsRegular() {
		return inode{}, false
	}
	return inode{uint64(st.Dev), st.Ino}, true
}

// Size returns an upper bound for the disk usage of a tree or of a copy of it.
func Size(dir string) (bytes int64, err error) {
	seen := map[inode]bool{}
	err = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		if id, shared := sharedInode(info); shared {
			if seen[id] {
				return nil
			}
			seen[id] = true
		}
		size := max(1, min(info.Size(), maxEntrySize))
		if st, ok := info.Sys().(*syscall.Stat_t); ok {
			size = max(size, st.Blocks*512) // Count the allocated blocks, because space can be allocated beyond a file's end.
		}
		if bytes += (size + BlockSize - 1) / BlockSize * BlockSize; bytes > maxEntrySize<<10 {
			return fs.SkipAll
		}
		return nil
	})
	return bytes, err
}

// Copy copies directories, files and links with their permissions and times. The copy shares no
// file with the original.
func Copy(ctx context.Context, from, to string) error {
	return copyEntry(ctx, from, to, map[inode]string{})
}

// copyEntry copies one directory entry. copied records the destinations of files with several hard links.
func copyEntry(ctx context.Context, from, to string, copied map[inode]string) error {
	info, err := os.Lstat(from)
	if err != nil {
		return err
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	id, shared := sharedInode(info)
	switch {
	case info.Mode()&fs.ModeSymlink != 0:
		target, err := os.Readlink(from)
		if err != nil {
			return err
		}
		return os.Symlink(target, to)
	case info.IsDir():
		err = copyDir(ctx, from, to, copied)
	case !info.Mode().IsRegular():
		return nil // Skip sockets and pipes, which are useless without their processes.
	case shared && copied[id] != "":
		return os.Link(copied[id], to)
	default:
		err = copyFile(from, to)
		if shared {
			copied[id] = to
		}
	}
	if err != nil {
		return err
	}
	// Set the mode last, because directories may be read-only, as in Go's module cache.
	return errors.Join(os.Chmod(to, info.Mode().Perm()), os.Chtimes(to, info.ModTime(), info.ModTime()))
}

func copyDir(ctx context.Context, from, to string, copied map[inode]string) error {
	entries, err := os.ReadDir(from)
	if err == nil {
		err = os.Mkdir(to, 0o700)
	}
	for i := 0; i < len(entries) && err == nil; i++ {
		err = copyEntry(ctx, filepath.Join(from, entries[i].Name()), filepath.Join(to, entries[i].Name()), copied)
	}
	return err
}

func copyFile(from, to string) error {
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(dst, src) // io.Copy lets the two files share disk blocks if the file system supports that.
	return errors.Join(err, dst.Close())
}
