// Stamps: how the agent knows that nobody has changed an empty directory since it made it.

package agent

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// stamp is the state of a directory. Adding, removing or renaming an entry changes modified; changing
// its permissions, owner, flags or extended attributes changes changed.
type stamp struct {
	device, inode     uint64
	mode, owner       uint32
	modified, changed unix.Timespec
}

// backdate is longer than the tick of any file system's clock.
const backdate = 2 * time.Second

// newStamp first moves the directory's modification time into the past. Otherwise an entry that is
// added within the same tick of the file system's clock would leave it unchanged.
func newStamp(dir string) stamp {
	if os.Chtimes(dir, time.Time{}, readStamp(dir).time().Add(-backdate)) != nil {
		return stamp{}
	}
	return readStamp(dir)
}

// readStamp follows no symbolic link. It returns the zero stamp, which matches nothing, if it fails.
func readStamp(dir string) stamp {
	var st unix.Stat_t
	if unix.Lstat(dir, &st) != nil {
		return stamp{}
	}
	return stamp{device: uint64(st.Dev), inode: st.Ino, mode: uint32(st.Mode), owner: st.Uid, modified: st.Mtim, changed: st.Ctim}
}

func (s stamp) time() time.Time { return time.Unix(s.modified.Unix()) }

// matches reports whether the directory is as it was.
func (s stamp) matches(dir string) bool { return s != stamp{} && s == readStamp(dir) }

// renamed is matches for a directory that the agent has renamed since, which counts as a change. It
// brings the stamp up to date.
func (s *stamp) renamed(dir string) bool {
	was := *s
	*s = readStamp(dir)
	was.changed = s.changed
	return *s != stamp{} && was == *s
}
