// Package spool keeps an attempt's log on the agent's disk until a daemon has stored it.
//
// A job writes only to this file, so it never waits for a daemon, the network or the artifact store. Output beyond the
// log's limit or the shared disk quota is read and dropped.
package spool

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

const (
	logDir    = "logs"
	logSuffix = ".log"
)

// These constants form the notice that is written to a log when output is lost: noteMark, then noteGap or noteEnd, then the reason.
const (
	noteMark = "\n== "
	noteGap  = "output is missing here: "
	noteEnd  = "the log ends here: "
	maxNote  = 512 // the maximum length of a notice, in bytes
)

// Spool is the local file of one attempt's log. It is safe for concurrent use by one writer and one reader.
type Spool struct {
	path  string
	limit int64
	left  bool          // the spool was left by an earlier process
	space *Space        // the quota that the file counts against
	Grew  chan struct{} // Grew signals new output or the end of the log.
	Begun func()        // Begun, if not nil, is called when the job first prints something, so that the log's upload can start.
	// Carried receives true if the whole log was delivered inside the attempt's completion message, so that
	// no upload is needed. Otherwise it receives false. It is nil for a log left by an earlier agent process.
	Carried chan bool
	Began   time.Time // Began is the time of the first output. It is set before Begun is called.

	mu           sync.Mutex
	f            *os.File // nil until something is written
	size         int64    // bytes written
	lost         int64    // bytes lost from the end of the file, until Resume has written a notice
	full         bool     // the limit was reached, or the disk failed; the rest is dropped
	gapped       bool     // the last write was dropped because the disk was full
	pendingNotes string   // notices that could not be written because the disk is full
	ended        bool     // nothing more will be written
}

// Path is the file of a lease's log in the agent's directory.
func Path(dir, lease string) string { return filepath.Join(dir, logDir, lease+logSuffix) }

// New creates the spool for an attempt's log. The file is created at the first write.
func New(dir, lease string, limit int64, space *Space) *Spool {
	if limit <= 0 {
		limit = wire.DefaultLogLimit
	}
	return &Spool{path: Path(dir, lease), limit: limit, space: space, Grew: make(chan struct{}, 1)}
}

// Create makes the file, unless it is open.
func (s *Spool) Create() error {
	if s.f != nil {
		return nil
	}
	const flags = os.O_CREATE | os.O_RDWR | os.O_TRUNC
	f, err := os.OpenFile(s.path, flags, 0o600)
	if errors.Is(err, fs.ErrNotExist) {
		if err = os.MkdirAll(filepath.Dir(s.path), 0o700); err == nil {
			f, err = os.OpenFile(s.path, flags, 0o600)
		}
	}
	s.f = f
	return err
}

// Left opens the job logs that were not fully uploaded before the agent restarted, and returns them by lease ID. If they exceed the
// quota, it truncates the largest ones. The agent may have filled the disk under an earlier, different quota, and its journal needs room.
func Left(dir string, space *Space) (map[string]*Spool, error) {
	held, err := os.ReadDir(filepath.Join(dir, logDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("log: %w", err)
	}
	left := map[string]*Spool{}
	for _, e := range held {
		lease, ok := strings.CutSuffix(e.Name(), logSuffix)
		if !ok {
			continue
		}
		path := filepath.Join(dir, logDir, e.Name())
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		if err != nil {
			return left, fmt.Errorf("log: %w", err)
		}
		info, err := f.Stat()
		if err != nil {
			return left, errors.Join(fmt.Errorf("log: %w", err), f.Close())
		}
		left[lease] = &Spool{path: path, space: space, Grew: make(chan struct{}, 1), f: f, size: info.Size(), left: true, full: true, ended: true}
		space.add(info.Size())
	}
	over, why := space.excess()
	largest := slices.SortedFunc(maps.Values(left), func(a, b *Spool) int { return cmp.Compare(b.size, a.size) })
	for _, s := range largest {
		n := min(over, s.size)
		if n == 0 {
			break
		}
		if err := s.cut(n, why); err != nil {
			return left, fmt.Errorf("log: %w", err)
		}
		over -= n
	}
	return left, nil
}

// Write appends p to the log. It always reports success, even if it drops output.
func (s *Spool) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(p)
	if s.full || s.ended || n == 0 {
		return n, nil
	}
	if s.Begun != nil {
		s.Began = time.Now()
		s.Begun()
		s.Begun = nil
	}
	var why string
	if room := max(0, s.limit-s.size); int64(len(p)) > room {
		p, why = p[:room], fmt.Sprintf("it is limited to %d bytes", s.limit)
	}
	granted, less, temporary := s.space.take(len(p))
	if temporary {
		s.gap(less)
		return n, nil
	}
	if granted < len(p) {
		p, why = p[:granted], less
	}
	err := s.flushNotes()
	if err == nil {
		err = s.put(p)
	} else {
		s.space.add(-int64(len(p)))
	}
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		s.gap("the agent's disk is full")
		return n, nil
	case err != nil:
		why = "the agent's disk failed"
	}
	s.gapped = false
	if why != "" {
		s.last(why)
	}
	s.signal()
	return n, nil
}

// put appends all of p to the file, or nothing on an error. The caller must have reserved the space.
func (s *Spool) put(p []byte) error {
	if err := s.Create(); err != nil {
		s.space.add(-int64(len(p)))
		return err
	}
	if _, err := s.f.WriteAt(p, s.size); err != nil {
		s.space.add(-int64(len(p)))
		return errors.Join(err, s.f.Truncate(s.size))
	}
	s.size += int64(len(p))
	return nil
}

// gap writes a line to the log saying that output is missing here, and why. It does so once per gap.
func (s *Spool) gap(why string) {
	if s.gapped {
		return
	}
	s.gapped = true
	s.note(noteGap + why)
	s.signal()
}

// last ends the log with a notice that gives the reason. All later output is dropped.
func (s *Spool) last(why string) {
	s.full = true
	s.note(noteEnd + why + ", the rest of the output was dropped")
}

// note appends a line from the agent itself. Notes are exempt from the quota.
func (s *Spool) note(text string) {
	s.pendingNotes += noteMark + text + "\n"
	_ = s.flushNotes()
}

// flushNotes writes any pending notices to the log, if the disk now has room.
func (s *Spool) flushNotes() error {
	if s.pendingNotes == "" {
		return nil
	}
	s.space.add(int64(len(s.pendingNotes)))
	err := s.put([]byte(s.pendingNotes))
	if err == nil {
		s.pendingNotes = ""
	}
	return err
}

// cut truncates the log by n bytes, and appends a notice with the reason.
func (s *Spool) cut(n int64, why string) error {
	if err := s.f.Truncate(s.size - n); err != nil {
		return err
	}
	s.size -= n
	s.space.add(-n)
	s.last(why)
	return nil
}

// Compare compares the file's size with the size that the agent's previous process recorded, and
// counts any missing bytes as lost. Spool files are not synced, so a power cut can truncate them.
func (s *Spool) Compare(was int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.size < was && !s.endsInNote() {
		s.lost = was - s.size
	}
}

// Resume appends a notice to the job's log if some of its output was lost. The parameter stored is how many bytes of the log the daemon already
// has, which may be more than the local file holds. The notice is written at or after that offset, because earlier bytes are not sent again.
func (s *Spool) Resume(stored int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.left || s.lost == 0 && stored <= s.length() {
		return nil
	}
	kept, was := s.size, s.size+s.lost
	if stored > kept {
		// The daemon has stored more bytes than this file holds, so pad the file to keep the offsets aligned. The padding is never sent.
		if err := s.f.Truncate(stored); err != nil {
			return fmt.Errorf("log: %w", err)
		}
		s.space.add(stored - kept)
		s.size = stored
	}
	switch {
	case s.lost == 0: // It is unknown how long the log was before part of it was lost.
		s.note(noteEnd + fmt.Sprintf("the agent's disk has kept only %d bytes of it", kept))
	case s.size < was:
		s.note(noteGap + fmt.Sprintf("the log had %d bytes, and the agent's disk has kept %d", was, kept))
	}
	s.lost = 0
	return s.f.Sync() // Sync the file, or another power cut would cause the notice to be written twice.
}

// endsInNote reports whether the last line already says that output is missing, as it does after a truncation or an earlier call of Resume.
func (s *Spool) endsInNote() bool {
	tail := make([]byte, min(s.size, maxNote))
	if _, err := s.f.ReadAt(tail, s.size-int64(len(tail))); err != nil {
		return false
	}
	text := strings.TrimSuffix(string(tail)+s.pendingNotes, "\n")
	line := text[max(0, strings.LastIndexByte(text, '\n')):]
	return strings.HasPrefix(line, noteMark+noteGap) || strings.HasPrefix(line, noteMark+noteEnd)
}

// End marks the log complete and returns its length.
func (s *Spool) End() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ended = true
	_ = s.flushNotes()
	s.signal()
	return s.length()
}

// length returns the log's size in bytes. If the job has finished, this includes the agent's notices
// that are kept in memory because the disk was full.
func (s *Spool) length() int64 {
	if s.ended {
		return s.size + int64(len(s.pendingNotes))
	}
	return s.size
}

func (s *Spool) signal() {
	select {
	case s.Grew <- struct{}{}:
	default:
	}
}

// Equals reports whether the log is exactly text.
func (s *Spool) Equals(text []byte) bool {
	if size, _ := s.State(); size == 0 || size != int64(len(text)) {
		return false
	}
	log := make([]byte, len(text))
	return s.Read(log, 0) == nil && bytes.Equal(log, text)
}

// State tells how long the log is and whether it has ended.
func (s *Spool) State() (size int64, ended bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.length(), s.ended
}

// Read fills p with the log's bytes, starting at the offset "at". That range must lie within the log.
func (s *Spool) Read(p []byte, at int64) error {
	s.mu.Lock()
	onDisk := min(int64(len(p)), max(0, s.size-at))
	copy(p[onDisk:], s.pendingNotes[max(0, at-s.size):])
	f := s.f
	s.mu.Unlock()
	if onDisk == 0 {
		return nil
	}
	_, err := f.ReadAt(p[:onDisk], at)
	return err
}

// Close closes the file.
func (s *Spool) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.f == nil {
		return nil
	}
	return s.f.Close()
}

// Remove closes and deletes the file, and drops later writes.
func (s *Spool) Remove() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.full = true
	if s.f == nil {
		return nil
	}
	gone := os.Remove(s.path)
	if gone == nil {
		s.space.add(-s.size)
	}
	return errors.Join(s.f.Close(), gone)
}
