// This file hashes a tree, and optionally edits it in the same pass. It follows no symlinks.

package prepared

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

const chunk = 128 << 10

// walk is the state of one traversal. It uses system calls relative to an open directory, because package os would make twice as many calls.
type walk struct {
	folders, removed  map[string]bool
	present, modified time.Time // These timestamps are set on the entries that are not removed. Zero leaves an entry's timestamps unchanged.

	hash   hash.Hash
	buffer []byte
	left   artifact.Contents
}

func (w *walk) run(ctx context.Context, dir string) (model.Digest, error) {
	w.hash, w.buffer = sha256.New(), make([]byte, chunk)
	_, err := w.folder(ctx, unix.AT_FDCWD, dir, "")
	return model.Digest(w.hash.Sum(nil)), err
}

// open opens a file or folder, and hashes its metadata. It does not block on a named pipe.
func (w *walk) open(parent int, name, at string, flags int) (fd int, size int64, err error) {
	if err = uninterrupted(func() (err error) {
		fd, err = unix.Openat(parent, name, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC|flags, 0)
		return err
	}); err != nil {
		return 0, 0, err
	}
	var st unix.Stat_t
	if err = uninterrupted(func() error { return unix.Fstat(fd, &st) }); err != nil {
		return 0, 0, errors.Join(err, unix.Close(fd))
	}
	fmt.Fprintf(w.hash, "%s\x00%o %d %d\n", at, st.Mode, st.Uid, st.Gid)
	if flags&unix.O_DIRECTORY == 0 { // Check for hard links, through which a file could be shared with an earlier job's cache.
		fmt.Fprintf(w.hash, "%d %d\n", st.Nlink, st.Size)
	}
	return fd, st.Size, nil
}

// folder walks a folder, and reports whether any entry remains in it.
func (w *walk) folder(ctx context.Context, parent int, name, at string) (filled bool, err error) {
	fd, _, err := w.open(parent, name, at, unix.O_DIRECTORY)
	if err != nil {
		return false, err
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close()
	entries, err := dir.ReadDir(-1)
	if err != nil {
		return false, err
	}
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return cmp.Compare(a.Name(), b.Name()) })
	for _, e := range entries {
		stays, err := w.entry(ctx, fd, e, path.Join(at, e.Name()))
		if err != nil {
			return false, err
		}
		if err := context.Cause(ctx); err != nil {
			return false, err
		}
		filled = filled || stays
	}
	return filled, nil
}

func (w *walk) entry(ctx context.Context, parent int, e fs.DirEntry, at string) (stays bool, err error) {
	// Give folders and symlinks the current modification time, as unpacking would. Build tools rely on a
	// folder's time to detect that a file was deleted.
	stays, removal, modified := !w.removed[at], 0, w.present
	switch e.Type() {
	case fs.ModeDir:
		var filled bool
		filled, err = w.folder(ctx, parent, e.Name(), at)
		stays, removal = filled || stays && w.folders[at], unix.AT_REMOVEDIR
	case fs.ModeSymlink:
		err = w.link(parent, e.Name(), at)
	case 0:
		modified, err = w.modified, w.file(parent, e.Name(), at, stays)
	default:
		err = ErrChanged
	}
	switch {
	case err != nil:
	case !stays:
		err = uninterrupted(func() error { return unix.Unlinkat(parent, e.Name(), removal) })
	case !w.present.IsZero():
		w.left.Entries++
		times := []unix.Timespec{unix.NsecToTimespec(w.present.UnixNano()), unix.NsecToTimespec(modified.UnixNano())}
		err = uninterrupted(func() error { return unix.UtimesNanoAt(parent, e.Name(), times, unix.AT_SYMLINK_NOFOLLOW) })
	}
	return stays, err
}

func (w *walk) link(parent int, name, at string) error {
	return uninterrupted(func() error {
		n, err := unix.Readlinkat(parent, name, w.buffer)
		if err == nil {
			fmt.Fprintf(w.hash, "%s\x00link %s\x00", at, w.buffer[:n])
		}
		return err
	})
}

func (w *walk) file(parent int, name, at string, stays bool) error {
	fd, size, err := w.open(parent, name, at, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	for unread := size; unread > 0; {
		var n int
		if err := uninterrupted(func() (err error) { n, err = unix.Read(fd, w.buffer); return err }); err != nil {
			return err
		}
		if n == 0 {
			return ErrChanged
		}
		w.hash.Write(w.buffer[:n])
		unread -= int64(n)
	}
	if stays {
		w.left.Bytes += size
	}
	return nil
}

// uninterrupted repeats a system call that a signal has interrupted.
func uninterrupted(call func() error) error {
	for {
		if err := call(); err != unix.EINTR {
			return err
		}
	}
}
