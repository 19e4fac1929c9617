// This file watches the folders of refs with inotify.

package git

import (
	"bytes"
	"context"
	"encoding/binary"
	"os"

	"golang.org/x/sys/unix"
)

// Watch calls wake whenever a ref changes in a watched local repository. A repository is watched once
// List reads it while Watch is running. Watch returns nil when ctx is done.
func (g *Git) Watch(ctx context.Context, wake func()) error {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return os.NewSyscallError("inotify_init1", err)
	}
	w, events := &g.watcher, os.NewFile(uintptr(fd), "inotify")
	defer events.Close()
	defer context.AfterFunc(ctx, func() { _ = events.Close() })()
	w.mu.Lock()
	w.events, w.repositories, w.changed = events, map[int]string{}, map[string]bool{}
	w.mu.Unlock()
	for buffer := make([]byte, 4096); ; {
		n, err := events.Read(buffer)
		if ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
		if w.record(buffer[:n]) {
			wake()
		}
	}
}

// record processes inotify events, and reports whether any of them changed a ref.
func (w *watcher) record(events []byte) (changed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for {
		var e unix.InotifyEvent
		n, err := binary.Decode(events, binary.NativeEndian, &e)
		if err != nil { // The buffer holds no more events.
			return changed
		}
		name := bytes.TrimRight(events[n:n+int(e.Len)], "\x00")
		events = events[n+int(e.Len):]
		if e.Mask&unix.IN_IGNORED != 0 {
			delete(w.repositories, int(e.Wd))
		} else if repository, known := w.repositories[int(e.Wd)]; known && !bytes.HasSuffix(name, []byte(".lock")) {
			w.changed[repository], changed = true, true
		}
	}
}

// add starts an inotify watch on one of the folders that hold a repository's refs. If that fails, changes in the folder are detected only by polling.
func (w *watcher) add(repository, folder string) {
	// Adding an inotify watch can hang on a network file system. Do it without holding the mutex, and on a
	// duplicate of the descriptor, so that a hang cannot block Close.
	fd := -1
	w.mu.Lock()
	events := w.events
	w.mu.Unlock()
	if raw, err := events.SyscallConn(); err == nil {
		_ = raw.Control(func(shared uintptr) { fd, _ = unix.FcntlInt(shared, unix.F_DUPFD_CLOEXEC, 0) })
	}
	if fd < 0 {
		return
	}
	defer unix.Close(fd)
	if id, err := unix.InotifyAddWatch(fd, folder, unix.IN_CREATE|unix.IN_MOVED_TO|unix.IN_DELETE); err == nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.repositories[id] = repository
	}
}
