// This file lists volumes, measures their sizes and finds recent changes, without following a symlink out of them.

package volumes

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
)

// Names returns the volumes on the disk, including those that only an earlier revision has.
func Names(f folder.Folder) (names []string) {
	entries, _ := os.ReadDir(f.Volumes()) // A missing folder counts as empty.
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), ".") && entry.Name() != "lost+found" && !entry.Type().IsRegular() {
			names = append(names, entry.Name())
		}
	}
	return names
}

// Inode returns the number of a folder's inode, or 0 if the folder is missing.
func Inode(dir string) uint64 {
	info, err := os.Stat(dir)
	if err != nil {
		return 0
	}
	return info.Sys().(*syscall.Stat_t).Ino
}

// Inventory is a fingerprint of the non-empty files below some folders, used to detect later writes.
type Inventory struct {
	Incomplete bool // some folder could not be read
	files      map[fileState]bool
}

type fileState struct {
	inode          uint64
	size, modified int64
	changed        int64 // the ctime, which changes even when `cp -p` preserves the other fields
}

// TakeInventory looks at the files below some folders, which are relative to the environment's folder.
func TakeInventory(f folder.Folder, paths []string) Inventory {
	inventory := Inventory{files: map[fileState]bool{}}
	for _, path := range paths {
		err := eachFile(filepath.Join(string(f), path), func(_ *os.Root, _ string, info fs.FileInfo) error {
			if stat := info.Sys().(*syscall.Stat_t); info.Size() > 0 {
				inventory.files[fileState{stat.Ino, info.Size(), info.ModTime().UnixNano(), changeTime(stat)}] = true
			}
			return nil
		})
		inventory.Incomplete = inventory.Incomplete || errors.Is(err, fs.ErrPermission)
	}
	return inventory
}

// HasNewContent reports whether a file has been written since an earlier inventory.
func (i Inventory) HasNewContent(earlier Inventory) bool {
	for file := range i.files {
		if !earlier.files[file] {
			return true
		}
	}
	return false
}

// Space returns a lower bound of the disk space that a copy of a folder needs. Holes in sparse files and additional hard links count as nothing.
func Space(dir string) (bytes int64) {
	_ = eachFile(dir, func(_ *os.Root, _ string, info fs.FileInfo) error {
		stat := info.Sys().(*syscall.Stat_t)
		bytes += min(info.Size(), stat.Blocks*512) / max(1, int64(stat.Nlink))
		return nil
	})
	return bytes
}

// SetAside returns the paths of the old data that restores have moved aside. Pass all=true on a host that is no longer
// the environment's home. The result then includes the current volumes and data folders too, unless they are empty.
func SetAside(f folder.Folder, all bool) (paths []string) {
	for _, dir := range []string{f.Volumes(), f.Data()} {
		if entries, _ := os.ReadDir(dir); all && len(entries) > 0 {
			paths = append(paths, dir)
		}
	}
	entries, _ := os.ReadDir(f.SetAside()) // A missing folder counts as empty.
	for _, entry := range entries {
		paths = append(paths, f.SetAside(entry.Name()))
	}
	return paths
}

// Size adds up the sizes of the files below a folder. It leaves out what it cannot see.
func Size(dir string) (bytes int64) {
	_ = eachFile(dir, func(_ *os.Root, _ string, info fs.FileInfo) error { bytes += info.Size(); return nil })
	return bytes
}

// MarkRecent forces restic to reread the files in a folder that were modified after the given time. Normally restic skips a file
// whose timestamps match the last snapshot. But a write through mmap, or within the same clock tick, leaves the timestamps unchanged.
func MarkRecent(dir string, after time.Time) error {
	return eachFile(dir, func(root *os.Root, path string, info fs.FileInfo) error {
		if info.ModTime().Before(after) {
			return nil
		}
		return root.Chtimes(path, time.Time{}, info.ModTime()) // this changes only the inode's ctime
	})
}

// eachFile visits all regular files that it can reach, and returns the first error.
func eachFile(dir string, visit func(root *os.Root, path string, info fs.FileInfo) error) (first error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	err = fs.WalkDir(root.FS(), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			var info fs.FileInfo
			if info, err = entry.Info(); err == nil {
				err = visit(root, path, info)
			}
		}
		if first == nil {
			first = err
		}
		return nil
	})
	return errors.Join(first, err)
}
