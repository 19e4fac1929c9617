// This file safely opens a folder in whose path a service may have planted a symlink.

package folder

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"
)

// ErrLink says that a path is a symbolic link, or passes through one.
var ErrLink = errors.New("the path is a symbolic link, or passes through one")

// OpenWithoutLinks opens a folder below dir, and fails with ErrLink instead of following a symlink in the path.
// The keeper is root, so it changes a service's files only relative to a folder that it has opened like this.
func OpenWithoutLinks(dir, name string) (*os.Root, error) {
	root, err := os.OpenRoot(dir)
	for part := range strings.SplitSeq(path.Clean(name), "/") {
		if err != nil {
			break
		}
		parent := root
		root, err = openChild(parent, part)
		_ = parent.Close() // the handle was only read, so its Close cannot lose data
	}
	return root, err
}

func openChild(parent *os.Root, name string) (*os.Root, error) {
	seen, err := parent.Lstat(name)
	if err != nil {
		return nil, err
	} else if seen.Mode()&fs.ModeSymlink != 0 {
		return nil, ErrLink
	}
	child, err := parent.OpenRoot(name)
	if err != nil {
		return nil, err
	}
	if opened, err := child.Stat("."); err != nil || !os.SameFile(seen, opened) { // the folder was replaced between the check and the open
		return nil, errors.Join(ErrLink, err, child.Close())
	}
	return child, nil
}
