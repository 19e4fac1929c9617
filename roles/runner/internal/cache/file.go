// This file caches single files that many jobs can read at once. They are bases: packed source trees to which later builds apply only their changes.

package cache

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

const fileName = "file"

// Open opens the cached file for a key, and marks it as recently used. If the file is missing or `renew` is true, Open first
// creates it with the `fill` callback, and other callers for that key wait. The caller must verify the content, because a job
// may have modified it. `stage` must be an empty scratch directory on the cache's file system. The caller removes it afterwards.
func (s *Store) Open(ctx context.Context, key, stage string, renew bool, fill func(path string) error) (*os.File, error) {
	release, err := s.lockKey(ctx, key)
	if err != nil {
		return nil, err
	}
	defer release()
	dir := filepath.Join(stage, "kept")
	var f *os.File
	var bytes int64
	if _, found := s.Take(key, 0, dir); found && !renew {
		f, bytes, _ = openRegular(filepath.Join(dir, fileName)) // The error is ignored, because the file is then fetched again.
	}
	if f == nil {
		dir = filepath.Join(stage, "new")
		if err := os.Mkdir(dir, 0o700); err != nil {
			return nil, err
		}
		if err := fill(filepath.Join(dir, fileName)); err != nil {
			return nil, err
		}
		if f, bytes, err = openRegular(filepath.Join(dir, fileName)); err != nil {
			return nil, err
		}
	}
	// Mark the file as Derived, so that storing it cannot evict a default branch's cache. Such a cache costs more to rebuild than this file.
	// Ignore a failure to cache the file, because it is already open and can still be read.
	_, _ = s.Put(Item{Key: key, Derived: true}, bytes, Memory{}, dir, stage)
	return f, nil
}

// lockKey acquires the key's lock, waiting while another job opens or downloads the same file.
func (s *Store) lockKey(ctx context.Context, key string) (release func(), err error) {
	own := make(chan struct{})
	for {
		other, busy := s.opening.LoadOrStore(key, own)
		if !busy {
			return func() { s.opening.Delete(key); close(own) }, nil
		}
		select {
		case <-other.(chan struct{}):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// openRegular opens a regular file, without blocking on a named pipe or following a symlink.
func openRegular(path string) (*os.File, int64, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	if !info.Mode().IsRegular() {
		return nil, 0, errors.Join(errors.New(path+" is not a regular file"), f.Close())
	}
	return f, info.Size(), nil
}
