// Single files in the store, which any number of jobs read at once: the bases of sources.

package cache

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
)

const fileName = "file"

// Open opens the file of a key, which counts as a use. If the store lacks it or renew is set, fill writes it first;
// jobs that ask meanwhile wait for that. A job can have changed the file, so the caller checks what it reads.
// stage is an empty directory on the store's file system, which the caller removes afterwards.
func (s *Store) Open(ctx context.Context, key, stage string, renew bool, fill func(path string) error) (*os.File, error) {
	release, err := s.turn(ctx, key)
	if err != nil {
		return nil, err
	}
	defer release()
	dir := filepath.Join(stage, "kept")
	var f *os.File
	var bytes int64
	if _, found := s.Take(key, 0, dir); found && !renew {
		f, bytes, _ = openRegular(filepath.Join(dir, fileName)) // it is fetched anew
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
	// It is cheaper to fetch again than a cache is to build, so it evicts none of a default branch.
	_, _ = s.Put(Item{Key: key, Derived: true}, bytes, Memory{}, dir, stage) // the open file serves, kept or not
	return f, nil
}

// turn waits until no other job opens the key's file.
func (s *Store) turn(ctx context.Context, key string) (release func(), err error) {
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

// openRegular does not wait at a named pipe, and follows no link.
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
		return nil, 0, errors.Join(errors.New(path+" is no regular file"), f.Close())
	}
	return f, info.Size(), nil
}
