// This file turns the events of inotify into visits of folders.
//
// The queue is read only when a round begins. So a round knows that it has every earlier event, a busy writer wakes
// nobody, and the kernel bounds the memory while the bucket is away. A watch also follows a folder that is renamed.

package journal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"path/filepath"

	"golang.org/x/sys/unix"
)

const watchedEvents = unix.IN_MODIFY | unix.IN_ATTRIB | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE |
	unix.IN_ONLYDIR | unix.IN_DONT_FOLLOW | unix.IN_EXCL_UNLINK

// watch must precede the listing of a folder. If the folder has just been renamed, that event leads here again.
func (r *recorder) watch(dir *node) {
	watch, err := unix.InotifyAddWatch(r.inotify, filepath.Join(r.Root, dir.path()), watchedEvents)
	switch {
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.EACCES):
	case err != nil:
		r.isBlind = true
	case watch != dir.folder.watch:
		r.unwatch(dir)
		dir.folder.watch, r.watched[watch] = watch, dir
	default:
		r.watched[watch] = dir
	}
}

func (r *recorder) unwatch(n *node) {
	if n.folder != nil && r.watched[n.folder.watch] == n {
		delete(r.watched, n.folder.watch)
		_, _ = unix.InotifyRmWatch(r.inotify, uint32(n.folder.watch)) // The watch of a deleted folder is gone.
	}
}

// readEvents plans a visit for each event so far. It returns false if some were lost.
func (r *recorder) readEvents() (hasAll bool) {
	hasAll = true
	queued, _ := unix.IoctlGetInt(r.inotify, unix.TIOCINQ) // Without a queue, the recorder is blind.
	for queued > 0 {
		size, err := unix.Read(r.inotify, r.buffer)
		if err != nil {
			return false
		}
		queued -= size
		for rest := r.buffer[:size]; len(rest) > 0; {
			watch, events := int32(binary.NativeEndian.Uint32(rest)), binary.NativeEndian.Uint32(rest[4:])
			end := unix.SizeofInotifyEvent + binary.NativeEndian.Uint32(rest[12:])
			entry := bytes.TrimRight(rest[unix.SizeofInotifyEvent:end], "\x00")
			rest = rest[end:]
			hasAll = hasAll && events&unix.IN_Q_OVERFLOW == 0
			if dir := r.watched[int(watch)]; dir != nil {
				if v := r.plan(dir); len(entry) > 0 {
					v.events[string(entry)] |= events
				}
			}
		}
	}
	return hasAll
}
