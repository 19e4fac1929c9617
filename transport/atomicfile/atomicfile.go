// Package atomicfile writes files so that a crash leaves the old content or the new one, never a part of either.
// When a function returns nil, the change survives a power cut. The file's directory must exist.
package atomicfile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

const temporaryPrefix = ".new-"

// Write replaces or creates the file. Several writers may call it at once; the last one wins.
func Write(path string, content []byte, mode fs.FileMode) error {
	return WriteFrom(path, mode, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

// WriteFrom is like Write, but streams the content through a function. If that function fails, the file is left unchanged.
func WriteFrom(path string, mode fs.FileMode, write func(io.Writer) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), temporaryPrefix)
	if err != nil {
		return err
	}
	if err = errors.Join(write(f), f.Chmod(mode), f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return SyncDir(filepath.Dir(path))
}

// IsTemporary reports whether a directory entry is a temporary file of Write, which a killed process leaves behind.
func IsTemporary(name string) bool { return strings.HasPrefix(name, temporaryPrefix) }

// WriteOwned is like Write, for a private file that has a single writer. Its temporary file is always
// PATH.new, so repeated crashes do not leave more and more temporary files.
func WriteOwned(path string, content []byte) error {
	f, err := os.OpenFile(path+".new", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return Rename(f.Name(), path)
}

// Rename gives a file that is already synced another name in the same directory.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(to))
}

// SyncDir syncs a directory, so that the creation, renaming and removal of its entries are durable.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
