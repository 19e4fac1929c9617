// This file recognizes databases by their header, without following a link.

package sqlite

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
)

const (
	header = "SQLite format 3\x00"
	// smallestPage is the size of which each database's is a multiple. Most other files therefore need not be opened.
	smallestPage = 512
)

// Find returns the databases below some folders, sorted. All paths are relative to root. It goes on after an error,
// and returns the first one that a deleted file has not caused.
func Find(root string, paths []string) ([]string, error) {
	f := find(root, paths)
	return f.found, f.err
}

func find(root string, paths []string) (f finder) {
	for _, path := range paths {
		dir, err := os.OpenRoot(filepath.Join(root, path))
		f.search(dir, path, err)
	}
	slices.Sort(f.found)
	return f
}

type finder struct {
	found        []string
	sidecarNames []string // see Report
	err          error
}

// failed records an error, and reports whether there is one.
func (f *finder) failed(err error) bool {
	if f.err == nil && !errors.Is(err, fs.ErrNotExist) {
		f.err = err
	}
	return err != nil
}

// search takes the results of opening the folder at path.
func (f *finder) search(dir *os.Root, path string, err error) {
	if f.failed(err) {
		return
	}
	defer dir.Close()
	listing, err := dir.Open(".")
	if f.failed(err) {
		return
	}
	defer listing.Close()
	for {
		entries, err := listing.Readdir(1000)
		for _, entry := range entries {
			if restic.HasSidecarName(entry.Name()) {
				f.sidecarNames = append(f.sidecarNames, filepath.Join(path, entry.Name()))
			}
			switch name := entry.Name(); {
			case entry.IsDir():
				child, err := dir.OpenRoot(name)
				f.search(child, filepath.Join(path, name), err)
			case hasWholePages(entry) && f.hasHeader(dir, name):
				f.found = append(f.found, filepath.Join(path, name))
			}
		}
		if errors.Is(err, io.EOF) || f.failed(err) {
			return
		}
	}
}

func hasWholePages(file fs.FileInfo) bool {
	return file.Mode().IsRegular() && file.Size() > 0 && file.Size()%smallestPage == 0
}

func (f *finder) hasHeader(dir *os.Root, name string) bool {
	// The service may have replaced the file by a pipe, whose opening would block.
	file, err := dir.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if f.failed(err) {
		return false
	}
	defer file.Close()
	start := make([]byte, len(header))
	_, err = file.ReadAt(start, 0)
	return err == nil && string(start) == header
}
