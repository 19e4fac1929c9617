// Package output keeps what an environment's processes write: a bounded log on disk, and each instance's last lines.
package output

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

const (
	maxLogFile = 8 << 20 // there are two: the present one and the one before
	maxLine    = 16 << 10
	tailLines  = 20
	tailWidth  = 1000
)

// Log is an environment's log. What cannot be written is dropped, so that a full disk never blocks a service.
type Log struct {
	file string

	mu             sync.Mutex
	open           *os.File
	size           int64
	written, begun int64 // see place
}

// NewLog returns the log in a file, which need not exist.
func NewLog(file string) *Log { return &Log{file: file} }

func (o *Log) older() string { return o.file + ".1" }

func linePrefix(version string) string {
	return time.Now().UTC().Format("2006-01-02T15:04:05.000Z") + " " + version + " "
}

// Note adds a line of the keeper's own.
func (o *Log) Note(version, text string) {
	o.write(fmt.Appendf(nil, "%s== %s\n", linePrefix(version), text))
}

func (o *Log) write(lines []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.open != nil && o.size+int64(len(lines)) > maxLogFile {
		_ = o.open.Close()
		o.open = nil
		if os.Rename(o.file, o.older()) != nil {
			_ = os.Remove(o.file)
		}
	}
	if o.open == nil {
		f, err := os.OpenFile(o.file, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		if err != nil {
			return
		}
		o.open = f
		o.size, _ = f.Seek(0, io.SeekEnd)
	}
	n, _ := o.open.Write(lines)
	o.size, o.written = o.size+int64(n), o.written+int64(n)
}

// Close closes the file. The next line opens it again.
func (o *Log) Close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.open != nil {
		_ = o.open.Close()
		o.open = nil
	}
}

// Remove deletes the log.
func (o *Log) Remove() {
	o.Close()
	_, _ = os.Remove(o.file), os.Remove(o.older()) // either may be absent
}

// last returns the last n lines, or as many whole lines as fit in wire.MaxLogBytes. The caller holds the mutex.
func (o *Log) last(n int) (string, error) {
	var text []byte
	for _, file := range []string{o.file, o.older()} {
		part, err := readEnd(file, wire.MaxLogBytes+1-len(text))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		text = append(part, text...)
	}
	lines := slices.Collect(strings.Lines(strings.ToValidUTF8(string(text), "?")))
	if len(text) > wire.MaxLogBytes {
		lines = lines[1:] // it may lack its start
	}
	if n > 0 {
		lines = lines[max(0, len(lines)-n):]
	}
	return strings.Join(lines, ""), nil
}

func readEnd(file string, most int) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.NewSectionReader(f, max(0, size-int64(most)), int64(most)))
}

// Tail holds the last lines of one instance.
type Tail struct {
	mu   sync.Mutex
	last []string
}

func (t *Tail) add(line []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = append(t.last[max(0, len(t.last)-tailLines+1):], string(line[:min(len(line), tailWidth)]))
}

// Lines returns a copy of the lines.
func (t *Tail) Lines() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.last)
}

// Writer cuts one process's output into lines, so that the lines of two processes do not mix.
type Writer struct {
	log     *Log
	version string
	tail    *Tail
	partial []byte
}

// Writer returns a writer whose lines begin with version, and go to last too.
func (o *Log) Writer(version string, last *Tail) *Writer {
	return &Writer{log: o, version: version, tail: last}
}

func (w *Writer) Write(p []byte) (int, error) {
	rest, prefix := append(w.partial, p...), linePrefix(w.version)
	var out []byte
	for {
		line, after, whole := bytes.Cut(rest, []byte("\n"))
		if len(line) > maxLine {
			line, after = rest[:maxLine], rest[maxLine:]
		} else if !whole {
			break
		}
		// PostgreSQL, which stores the last lines in receipts, takes no NUL.
		line = bytes.ReplaceAll(bytes.TrimSuffix(line, []byte("\r")), []byte{0}, []byte("?"))
		w.tail.add(line)
		out, rest = append(append(append(out, prefix...), line...), '\n'), after
	}
	w.partial = append(w.partial[:0], rest...)
	if len(out) > 0 {
		w.log.write(out)
	}
	return len(p), nil
}

// Flush ends a last line that has no line break.
func (w *Writer) Flush() {
	if len(w.partial) > 0 {
		_, _ = w.Write([]byte("\n"))
	}
}
