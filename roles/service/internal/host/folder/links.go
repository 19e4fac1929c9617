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

// OpenWithoutLinks opens the named folder below dir. It returns ErrLink if any part of name is a symlink. The keeper runs as
// root, so it must open folders this way before it changes a service's files. Otherwise a symlink could redirect the change.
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
