// This file copies a database that nothing uses byte for byte, so that an uploaded one keeps its checksum.

package sqlite

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
)

// sharedFirst and sharedSize are the range of bytes that a reader of SQLite locks.
const sharedFirst, sharedSize = 1<<30 + 2, 510

// errInUse means that only a transaction can copy a database consistently.
var errInUse = errors.New("the database is in use")

// hasJournal reports whether a database is open, or was open during a crash.
func hasJournal(file string) bool {
	return slices.ContainsFunc(restic.Sidecars(), func(suffix string) bool {
		_, err := os.Lstat(file + suffix)
		return err == nil
	})
}

// copyBytes copies a database into a new file, or returns errInUse.
func copyBytes(file, copied string, info fs.FileInfo) error {
	source, err := openFile(file)
	if err != nil {
		return err
	}
	defer source.Close()
	// Under a reader's lock, a writer with a rollback journal waits, and one with a WAL cannot delete that. The file's
	// times alone would miss a write in the same tick of the clock, and a writer that keeps its journal in memory.
	lock := syscall.Flock_t{Type: syscall.F_RDLCK, Start: sharedFirst, Len: sharedSize}
	if syscall.FcntlFlock(source.Fd(), syscall.F_SETLK, &lock) != nil || hasJournal(file) {
		return errInUse
	}
	if err := writeCopy(source, copied, info); err != nil {
		return err
	}
	now, err := source.Stat()
	isSame := err == nil && os.SameFile(info, now) && now.Size() == info.Size() && now.ModTime().Equal(info.ModTime())
	if !isSame || hasJournal(file) {
		return errors.Join(errInUse, os.Remove(copied))
	}
	return nil
}

// openFile opens a file that the service may have replaced by a link, or by a pipe whose opening would block.
func openFile(file string) (*os.File, error) {
	return os.OpenFile(file, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
}

// writeCopy creates a file with the content of source, and with the owner, the mode and the time in info.
func writeCopy(source *os.File, copied string, info fs.FileInfo) error {
	target, err := os.OpenFile(copied, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(target, io.LimitReader(source, info.Size()))
	return errors.Join(err, target.Close(), makeLike(copied, info), os.Chtimes(copied, time.Time{}, info.ModTime()))
}

// makeLike gives a file or a folder the owner and the mode in info.
func makeLike(path string, info fs.FileInfo) error {
	return errors.Join(giveOwner(path, info), os.Chmod(path, info.Mode()))
}

// giveOwner gives a file the owner in info, if this process is root.
func giveOwner(path string, info fs.FileInfo) error {
	if os.Geteuid() != 0 {
		return nil
	}
	stat := info.Sys().(*syscall.Stat_t)
	return os.Lchown(path, int(stat.Uid), int(stat.Gid))
}
