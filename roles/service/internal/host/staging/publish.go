// This file makes a staged tree readable and durable before it is renamed into place.

package staging

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// fewFiles is the largest number of files that are synced one by one. For more, the whole file system is synced.
// That takes a single wait, but also waits for the writes of other programs.
const fewFiles = 100

// publish syncs a tree and lets everybody read it, because the service may run as another user than the keeper.
func publish(ctx context.Context, tree string) error {
	var paths []string
	err := filepath.WalkDir(tree, func(path string, entry fs.DirEntry, err error) error {
		if err = errors.Join(err, ctx.Err()); err != nil || entry.Type() == fs.ModeSymlink {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		mode := info.Mode().Perm() | 0o444
		if mode&0o100 != 0 {
			mode |= 0o111
		}
		paths = append(paths, path)
		if mode != info.Mode().Perm() {
			return os.Chmod(path, mode)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(paths) > fewFiles {
		if err := onOpen(tree, syncFileSystem); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	for _, path := range paths {
		if err := errors.Join(ctx.Err(), onOpen(path, (*os.File).Sync)); err != nil {
			return err
		}
	}
	return nil
}

func onOpen(path string, do func(*os.File) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return do(f)
}

// SyncFileSystem syncs all files of the file system that holds a path.
func SyncFileSystem(path string) error { return onOpen(path, syncFileSystem) }
