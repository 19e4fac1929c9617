// This file removes and merges the directory trees that jobs have written.

package workspace

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
)

// Reclaimer changes the owner of a directory tree back to the agent's user, after a container has given files to other users.
type Reclaimer func(dir string) error

// Remove removes a directory tree. If necessary, it first takes ownership of the files.
func (reclaim Reclaimer) Remove(dir string) error {
	if err := RemoveAll(dir); !errors.Is(err, fs.ErrPermission) {
		return err
	}
	reclaimErr := reclaim(dir)
	if err := RemoveAll(dir); err != nil {
		return errors.Join(err, reclaimErr)
	}
	return nil
}

// RemoveAll removes a directory tree, even if a job has removed its own access permissions from parts of it.
func RemoveAll(dir string) error {
	err := os.RemoveAll(dir)
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	_ = filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if d != nil && d.IsDir() {
			_ = os.Chmod(name, 0o700) // WalkDir calls this before it reads the directory. If Chmod fails, the removal below reports the problem.
		}
		return nil
	})
	return os.RemoveAll(dir)
}

func mergeIn(root *os.Root, from, to string) error {
	dir, err := root.Open(from) // Do not use io/fs, which refuses names that are not UTF-8.
	if err != nil {
		return err
	}
	held, err := dir.ReadDir(-1)
	if err = errors.Join(err, dir.Close()); err != nil {
		return err
	}
	for _, e := range held {
		src, dst := path.Join(from, e.Name()), path.Join(to, e.Name())
		there, err := root.Lstat(dst)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			err = root.Rename(src, dst)
		case err != nil:
		case e.IsDir() && there.IsDir():
			err = mergeIn(root, src, dst)
		case e.IsDir() || there.IsDir():
			err = fmt.Errorf("%s is a directory in one archive but not in another", dst)
		default:
			err = root.Rename(src, dst)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
