// This file implements a mode in which a container copies a folder from its image to the host, instead of running its command.

package supervisor

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// CopyTarget is the path at which the host's target folder is mounted in the container of a ContainedCopy.
const CopyTarget = "/forgeyard/copy"

// ContainedCopy tells a container's first process to copy a folder out of the image. The copy replaces the contents of CopyTarget.
type ContainedCopy struct {
	From string `json:"from"`
	// Public makes the copy world-readable, and replaces symlinks by the files that they point to. Otherwise owners, modes and symlinks are preserved.
	Public bool `json:"public,omitempty"`
	// Group is a group id that is used only if the folder From does not exist in the image. An empty folder is
	// then created instead of the copy, whose new files get this group. Everybody can write to it, because a server
	// that starts as root loses that group when it changes its user. On the host, the folder above it is private.
	Group int `json:"group"`
}

func (c ContainedCopy) run(to string) error {
	left, err := os.ReadDir(to) // An interrupted copy may have left files.
	for _, entry := range left {
		err = errors.Join(err, os.RemoveAll(filepath.Join(to, entry.Name())))
	}
	if err != nil {
		return err
	}
	switch info, err := os.Stat(c.From); {
	case errors.Is(err, fs.ErrNotExist) && !c.Public:
		return errors.Join(os.Chown(to, -1, c.Group), os.Chmod(to, 0o777|fs.ModeSetgid))
	case err != nil || !info.IsDir():
		return fmt.Errorf("the image has no folder %s", c.From)
	default:
		return copier{public: c.Public, owners: !c.Public}.copy(c.From, to, info, 0)
	}
}

// CopyTree copies a folder's content, with its modes and links, into a folder that exists, and syncs the copy.
func CopyTree(from, to string) error {
	info, err := os.Lstat(from)
	if err != nil {
		return err
	}
	return copier{}.copy(from, to, info, 0)
}

type copier struct{ public, owners bool }

// maxDepth stops an endless copy through a symlink that points to one of its own parent folders.
const maxDepth = 64

// copy copies a file or folder. It skips devices, pipes and sockets.
func (c copier) copy(from, to string, info fs.FileInfo, depth int) (err error) {
	switch {
	case info.IsDir() && depth > maxDepth:
		return fmt.Errorf("%.200s lies more than %d folders deep", from, maxDepth)
	case info.IsDir():
		err = c.copyFolder(from, to, depth)
	case info.Mode().IsRegular():
		err = copyFile(from, to)
	case info.Mode()&fs.ModeSymlink != 0:
		var target string
		if target, err = os.Readlink(from); err == nil {
			err = os.Symlink(target, to)
		}
	default:
		return nil
	}
	if stat := info.Sys().(*syscall.Stat_t); err == nil && c.owners {
		err = os.Lchown(to, int(stat.Uid), int(stat.Gid))
	}
	if err != nil || info.Mode()&fs.ModeSymlink != 0 {
		return err
	}
	mode := info.Mode() &^ fs.ModeSetuid // Clear the setuid bit, because it would also take effect on the host, outside the container.
	switch {
	case c.public && info.IsDir():
		mode = 0o755
	case c.public:
		mode = 0o644
	case !info.IsDir():
		mode &^= fs.ModeSetgid
	}
	f, err := os.Open(to)
	if err != nil {
		return err
	}
	return errors.Join(f.Chmod(mode), os.Chtimes(to, info.ModTime(), info.ModTime()), f.Sync(), f.Close())
}

func (c copier) copyFolder(from, to string, depth int) error {
	entries, err := os.ReadDir(from)
	if err = errors.Join(err, os.MkdirAll(to, 0o700)); err != nil {
		return err
	}
	stat := os.Lstat
	if c.public {
		stat = os.Stat
	}
	for _, entry := range entries {
		info, err := stat(filepath.Join(from, entry.Name()))
		if err == nil {
			err = c.copy(filepath.Join(from, entry.Name()), filepath.Join(to, entry.Name()), info, depth+1)
		} else if errors.Is(err, fs.ErrNotExist) {
			continue // skip a dangling symlink
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}
