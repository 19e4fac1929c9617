// This file reads and sets what the file system knows about a file besides its content.

package journal

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// identity tells a file from others. The time of its birth is needed, because the number of an inode is soon reused.
type identity struct {
	inode uint64
	born  int64 // 0 if the file system does not record it
}

// stamp changes with each write to a file, unless that is in the same tick of the kernel's clock as the last one.
type stamp struct {
	identity
	size, modified, changed int64
}

// tick is more than the longest tick of the kernel's clock.
const tick = 12 * time.Millisecond

// age returns the time since the file's last change. It is large after a step of the clock, as it should be.
func (s stamp) age() time.Duration { return time.Since(time.Unix(0, s.changed)).Abs() }

// status is the result of statx.
type status struct {
	stamp
	kind, mode uint16
	uid, gid   int
	isShared   bool // it is a file with several names
}

// stat describes an entry of a folder without following a link. An empty name describes the open file itself.
func stat(f *os.File, entry string) (status, error) {
	var s unix.Statx_t
	const flags = unix.AT_SYMLINK_NOFOLLOW | unix.AT_EMPTY_PATH | unix.AT_NO_AUTOMOUNT
	err := unix.Statx(int(f.Fd()), entry, flags, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &s)
	nanos := func(t unix.StatxTimestamp) int64 { return t.Sec*1e9 + int64(t.Nsec) }
	return status{
		stamp: stamp{identity{s.Ino, nanos(s.Btime)}, int64(s.Size), nanos(s.Mtime), nanos(s.Ctime)},
		kind:  s.Mode & unix.S_IFMT, mode: s.Mode &^ unix.S_IFMT, uid: int(s.Uid), gid: int(s.Gid),
		isShared: s.Mode&unix.S_IFMT == unix.S_IFREG && s.Nlink > 1,
	}, err
}

// readFlags open a file that the service may have replaced by a link, or by a pipe whose opening would block.
const readFlags = os.O_RDONLY | unix.O_NOFOLLOW | unix.O_NONBLOCK | unix.O_CLOEXEC

// openEntry opens a regular file in a folder.
func openEntry(dir *os.File, entry string) (*os.File, error) {
	if s, err := stat(dir, entry); err != nil || s.kind != unix.S_IFREG {
		return nil, fs.ErrNotExist
	}
	fd, err := unix.Openat(int(dir.Fd()), entry, readFlags, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), entry), nil
}

// attributes returns those of a status. `f` is the open file, or nil for a link.
func (s status) attributes(f *os.File) *attributes {
	a := &attributes{Mode: uint32(s.mode), UID: s.uid, GID: s.gid}
	if s.kind != unix.S_IFDIR {
		a.Modified = s.modified
	}
	for _, key := range extendedNames(f) {
		value := make([]byte, 64<<10) // the kernel's limit
		if n, err := unix.Fgetxattr(int(f.Fd()), key, value); err == nil {
			if a.Extended == nil {
				a.Extended = map[name][]byte{}
			}
			a.Extended[name(key)] = value[:n]
		}
	}
	return a
}

// extendedNames lists the extended attributes that a restore of a snapshot sets too. Labels belong to the host.
func extendedNames(f *os.File) (names []string) {
	if f == nil {
		return nil
	}
	size, _ := unix.Flistxattr(int(f.Fd()), nil) // A file system without them has none.
	if size <= 0 {
		return nil
	}
	list := make([]byte, size)
	size, _ = unix.Flistxattr(int(f.Fd()), list) // If the list has grown, an event follows.
	for key := range strings.SplitSeq(string(list[:max(0, size)]), "\x00") {
		if strings.HasPrefix(key, "user.") || strings.HasPrefix(key, "system.posix_acl_") {
			names = append(names, key)
		}
	}
	return names
}

// apply sets the attributes of an open file or folder, except for its time. Only root can set the owner.
func (a attributes) apply(f *os.File) (err error) {
	fd := int(f.Fd())
	if os.Geteuid() == 0 {
		err = ignoreUnmapped(f.Chown(a.UID, a.GID))
	}
	for _, key := range extendedNames(f) {
		err = errors.Join(err, unix.Fremovexattr(fd, key))
	}
	for key, value := range a.Extended {
		if failure := unix.Fsetxattr(fd, string(key), value, 0); !errors.Is(failure, errors.ErrUnsupported) {
			err = errors.Join(err, ignoreUnmapped(failure))
		}
	}
	return errors.Join(err, unix.Fchmod(fd, a.Mode))
}

// ignoreUnmapped drops the error for an owner that the user namespace does not have.
func ignoreUnmapped(err error) error {
	if errors.Is(err, unix.EINVAL) {
		return nil
	}
	return err
}
