// This file writes and rotates the files of a log.
//
// The present file has the log's name. When it is full it is renamed to NAME.POSITION, where POSITION is the place of
// its first byte in the whole log, counted from 1. So a rotated file never changes its name or content, and a position
// stays valid across rotations and keepers.

package output

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// DefaultKeep is how many bytes of each log a host keeps.
	DefaultKeep = 100 << 20
	// filesPerLog is the number of files into which a log is divided.
	filesPerLog = 10
	// Below shrinkAt bytes of free disk space, a log deletes its rotated files. Below dropAt, it drops new lines.
	shrinkAt, dropAt = 256 << 20, 64 << 20
	// checkDiskEvery is the number of bytes written between two checks of the free space.
	checkDiskEvery = 1 << 20
)

// Limits restricts the size of a log. The zero value keeps DefaultKeep bytes, and does not look at the disk.
type Limits struct {
	Keep     int64
	DiskFree func(dir string) (int64, error)
}

// Log is one log of an environment. It is safe for concurrent use. Output that cannot be written is
// dropped and counted, so a full disk never blocks a service. Readers hold no lock while they read.
type Log struct {
	file   string
	limits Limits

	mu        sync.Mutex
	loaded    bool
	rotated   []segment // oldest first
	present   segment
	began     int64 // the position of the log's end when this keeper opened it
	open      *os.File
	unchecked int64         // the bytes written since the last check of the free space
	fullUntil time.Time     // until this time, lines are dropped without checking the disk again
	grown     chan struct{} // closed by the next write; nil while nobody waits
	dropped   int           // the number of dropped lines
}

// segment is the part of the log that one file holds.
type segment struct{ start, size int64 }

func (s segment) end() int64 { return s.start + s.size }

// NewLog returns a Log that is stored in the given file. The file need not exist.
func NewLog(file string, limits Limits) *Log {
	limits.Keep = cmp.Or(limits.Keep, DefaultKeep)
	return &Log{file: file, limits: limits, unchecked: checkDiskEvery}
}

func (l *Log) nameOf(s segment) string { return fmt.Sprintf("%s.%d", l.file, s.start) }

// load finds the files. The caller holds the mutex.
func (l *Log) load() {
	if l.loaded {
		return
	}
	l.loaded, l.rotated, l.present = true, nil, segment{start: 1}
	entries, _ := os.ReadDir(filepath.Dir(l.file)) // A missing folder counts as empty.
	for _, entry := range entries {
		suffix, ours := strings.CutPrefix(entry.Name(), filepath.Base(l.file)+".")
		start, malformed := strconv.ParseInt(suffix, 10, 64)
		if info, err := entry.Info(); ours && malformed == nil && err == nil {
			l.rotated = append(l.rotated, segment{start, info.Size()})
			l.present.start = max(l.present.start, start+info.Size())
		}
	}
	slices.SortFunc(l.rotated, func(a, b segment) int { return cmp.Compare(a.start, b.start) })
	if info, err := os.Stat(l.file); err == nil {
		l.present.size = info.Size()
	}
	l.began = l.present.end()
}

// Append adds count complete lines to the log, or drops them if they cannot be written. The next successful call returns the number of dropped lines.
func (l *Log) Append(lines []byte, count int) (dropped int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.load()
	if l.present.size > 0 && l.present.size+int64(len(lines)) > l.limits.Keep/filesPerLog {
		l.rotate()
	}
	if !l.hasRoom(len(lines)) || !l.write(lines) {
		l.dropped += count
		return 0
	}
	dropped, l.dropped = l.dropped, 0
	return dropped
}

func (l *Log) write(lines []byte) bool {
	if l.open == nil {
		f, err := os.OpenFile(l.file, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			return false
		}
		l.open = f
		l.present.size, _ = f.Seek(0, io.SeekEnd) // Seek never fails for a regular file.
	}
	if _, err := l.open.Write(lines); err != nil {
		_ = l.open.Truncate(l.present.size) // Cut off the partly written line, which would otherwise corrupt the next one.
		return false
	}
	l.present.size += int64(len(lines))
	if l.grown != nil {
		close(l.grown)
		l.grown = nil
	}
	return true
}

// grownFrom returns a channel that is closed once the log does not end at a position.
func (l *Log) grownFrom(end int64) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.load()
	if l.present.end() != end {
		grown := make(chan struct{})
		close(grown)
		return grown
	}
	if l.grown == nil {
		l.grown = make(chan struct{})
	}
	return l.grown
}

func (l *Log) rotate() {
	l.closeFile()
	l.rotated = slices.DeleteFunc(l.rotated, func(s segment) bool { return s.start == l.present.start }) // drop the empty marker file that deleteOldest left
	if os.Rename(l.file, l.nameOf(l.present)) == nil {
		l.rotated = append(l.rotated, l.present)
	} else {
		_ = os.Remove(l.file) // on a full disk even a rename can fail, so delete the file instead
	}
	l.present = segment{start: l.present.end()}
	for len(l.rotated) > 1 && l.present.start-l.rotated[0].start > l.limits.Keep {
		l.deleteOldest()
	}
}

// deleteOldest deletes the oldest rotated log file. If that was the last rotated file, it leaves an empty
// placeholder. After a restart, the keeper derives the current file's starting offset from the placeholder's name.
func (l *Log) deleteOldest() {
	_ = os.Remove(l.nameOf(l.rotated[0])) // an operator may already have deleted the file
	if l.rotated = l.rotated[1:]; len(l.rotated) == 0 {
		l.rotated = []segment{{start: l.present.start}}
		// Create an empty file whose name preserves the log's current offset. The error is ignored: without
		// the file, readers only lose their saved positions.
		_ = os.WriteFile(l.nameOf(l.rotated[0]), nil, 0o600)
	}
}

func (l *Log) hasRoom(size int) bool {
	if l.unchecked += int64(size); l.limits.DiskFree == nil || l.unchecked < checkDiskEvery {
		return true
	} else if time.Now().Before(l.fullUntil) {
		return false
	}
	free, err := l.limits.DiskFree(filepath.Dir(l.file))
	for ; err == nil && free < shrinkAt && len(l.rotated) > 0 && l.rotated[0].size > 0; l.deleteOldest() {
		free += l.rotated[0].size
	}
	if err == nil && free < dropAt {
		l.fullUntil = time.Now().Add(time.Second)
		return false
	}
	l.unchecked = 0
	return true
}

func (l *Log) closeFile() {
	if l.open != nil {
		_ = l.open.Close() // The error is ignored, because each write has already been checked.
		l.open = nil
	}
}

// Close closes the file. The next line opens it again.
func (l *Log) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closeFile()
}

// Remove deletes the log.
func (l *Log) Remove() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.load()
	l.closeFile()
	for _, s := range l.rotated {
		_ = os.Remove(l.nameOf(s)) // The file may be missing already.
	}
	_ = os.Remove(l.file)
	l.loaded = false
}

// snapshot is the log at one moment. It keeps the files open, so it stays readable after a rotation.
type snapshot struct {
	segments []segment // oldest first; never empty
	files    []*os.File
	began    int64
}

func (l *Log) snapshot() snapshot {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.load()
	s := snapshot{began: l.began}
	for _, part := range l.rotated {
		if f, err := os.Open(l.nameOf(part)); err == nil { // A file that cannot be opened is skipped, because an operator may have deleted it.
			s.segments, s.files = append(s.segments, part), append(s.files, f)
		}
	}
	f, _ := os.Open(l.file) // The error is ignored, because the file does not exist until the first line is written.
	s.segments, s.files = append(s.segments, l.present), append(s.files, f)
	return s
}

func (s snapshot) close() {
	for _, f := range s.files {
		_ = f.Close() // The error is ignored, because the file was only read, and may be nil.
	}
}

func (s snapshot) start() int64 { return s.segments[0].start }
func (s snapshot) end() int64   { return s.segments[len(s.segments)-1].end() }
