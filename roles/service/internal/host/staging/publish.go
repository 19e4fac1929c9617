// This file makes a staged tree readable and durable before it is renamed into place.

package staging

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// fewFiles is the maximum number of files to fsync individually. Above it, the whole file system is
// synced in one call, which has the drawback of waiting for other programs' writes too.
const fewFiles = 100

// syncPause is the time between two syncs of [WriteSynced].
const syncPause = 250 * time.Millisecond

// publish fsyncs a directory tree and makes it world-readable, because the service and the keeper may run as different users.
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

// WriteSynced calls write, which fills a folder, and returns once its files are durable. It syncs their file system
// meanwhile too, so that the disk works during a download and not after it.
func WriteSynced(dir string, write func() error) error {
	return onOpen(dir, func(f *os.File) error {
		written := tasks.Async(write)
		var unsynced error // The kernel reports each failed write only once.
		for {
			select {
			case err := <-written:
				if err != nil {
					return err
				}
				return errors.Join(unsynced, syncFileSystem(f))
			case <-time.After(syncPause):
				if unsynced == nil {
					unsynced = syncFileSystem(f)
				}
			}
		}
	})
}
