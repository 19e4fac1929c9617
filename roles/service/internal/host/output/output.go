// Package output keeps an environment's logs on disk and searches them. It also keeps each process's last lines in memory.
//
// This file: turning what a process writes into lines.
package output

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	maxLine   = 16 << 10
	tailLines = 20
	tailWidth = 1000
)

// Source names where a line comes from: a version, and the name of a process or a task if it has one.
func Source(version, name string) string { return strings.TrimSpace(cmp.Or(version, "-") + " " + name) }

// linePrefix is what model.SplitLogLine reads.
func linePrefix(source string) string {
	return time.Now().UTC().Format(model.LogTime) + " " + source + "\t"
}

// Note adds a line of the keeper's own.
func (l *Log) Note(source, text string) {
	l.add(source, fmt.Appendf(nil, "%s== %s\n", linePrefix(source), strings.ReplaceAll(text, "\n", " ")), 1)
}

func (l *Log) add(source string, lines []byte, count int) {
	if dropped := l.Append(lines, count); dropped > 0 {
		l.Note(source, fmt.Sprintf("%d earlier lines were dropped, because the disk was full", dropped))
	}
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
	source  string
	tail    *Tail
	partial []byte
}

// Writer returns a writer whose lines come from a Source, and go to last too.
func (l *Log) Writer(source string, last *Tail) *Writer {
	return &Writer{log: l, source: source, tail: last}
}

func (w *Writer) Write(p []byte) (int, error) {
	rest, prefix := append(w.partial, p...), linePrefix(w.source)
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
		w.log.add(w.source, out, bytes.Count(out, []byte("\n")))
	}
	return len(p), nil
}

// Flush ends a last line that has no line break.
func (w *Writer) Flush() {
	if len(w.partial) > 0 {
		_, _ = w.Write([]byte("\n"))
	}
}
