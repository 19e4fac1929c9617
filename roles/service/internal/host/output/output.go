// Package output keeps an environment's logs on disk and searches them. It also keeps each process's last lines in
// memory.
//
// This file turns what a process writes into lines.
package output

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	maxLine = 16 << 10
	// partialWait is how long a line without a line break is held back.
	partialWait = 2 * time.Second
	// A program that buffers its output writes it in blocks of bufferSize bytes, which can end in the middle of a
	// line. Such a partial line is held back for up to bufferedWait, so that lines are rarely split in the log.
	bufferSize, bufferedWait = 4 << 10, time.Minute
)

// unfinishedColour matches an incomplete colour escape sequence at the end of a text.
var unfinishedColour = regexp.MustCompile(`\x1b(\[[0-9;:]{0,64}|\()?$`)

// withoutColours returns the line's visible text, without colour codes.
func withoutColours(line string) string {
	if strings.IndexByte(line, escape) < 0 {
		return line
	}
	visible := make([]byte, 0, len(line))
	for {
		text, rest, found := strings.Cut(line, string(escape))
		if visible = append(visible, text...); !found {
			return string(visible)
		}
		if line = behindColour(rest); len(line) == len(rest) {
			visible = append(visible, escape)
		}
	}
}

// behindColour takes the text behind an escape. It removes the rest of a sequence that sets a colour or a style, or
// that grep, gcc and tput send with those.
func behindColour(text string) string {
	for _, companion := range []string{"[K", "[0K", "(B"} {
		if rest, found := strings.CutPrefix(text, companion); found {
			return rest
		}
	}
	numbers, isControl := strings.CutPrefix(text, "[")
	if rest, isStyle := strings.CutPrefix(strings.TrimLeft(numbers, "0123456789;:"), "m"); isControl && isStyle {
		return rest
	}
	return text
}

// wholeLength returns the length of text without an incomplete UTF-8 character or colour escape sequence at its end.
func wholeLength(text []byte) int {
	for i := len(text) - 1; i >= max(0, len(text)-utf8.UTFMax); i-- {
		if utf8.RuneStart(text[i]) && !utf8.FullRune(text[i:]) {
			return i
		}
	}
	return len(text) - len(unfinishedColour.Find(text[max(0, len(text)-80):]))
}

// Source returns the label that shows where a log line comes from: the service's version, followed by the process or task name, if any.
func Source(version, name string) string { return strings.TrimSpace(cmp.Or(version, "-") + " " + name) }

// linePrefix returns the prefix of a log line, in the format that model.SplitLogLine parses.
func linePrefix(source string) string {
	return time.Now().UTC().Format(model.LogTime) + " " + source + "\t"
}

// Note adds a line that comes from the keeper itself, and not from a process.
func (l *Log) Note(source, text string) {
	l.add(source, fmt.Appendf(nil, "%s== %s\n", linePrefix(source), strings.ReplaceAll(text, "\n", " ")), 1)
}

func (l *Log) add(source string, lines []byte, count int) {
	if dropped := l.Append(lines, count); dropped > 0 {
		l.Note(source, fmt.Sprintf("%d earlier lines were dropped, because the disk was full", dropped))
	}
}

// Writer cuts one process's output into lines, so that the lines of two processes do not mix.
type Writer struct {
	log    *Log
	source string
	tail   *Tail
	// Omit reports whether to leave a line out of the log. It receives the line without colour codes. It may be nil, and must be set before the first Write.
	Omit func(line string) bool

	mu      sync.Mutex
	partial []byte      // the start of a line whose line break has not come
	timer   *time.Timer // calls logPartial
	logged  bool        // logPartial has logged the start of the current line
}

// Writer returns a writer for the output of one process. Each line is logged with the given source
// label (see Source), and is also added to the given Tail.
func (l *Log) Writer(source string, last *Tail) *Writer {
	return &Writer{log: l, source: source, tail: last}
}

func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	waiting := len(w.partial) > 0 && w.timer != nil
	ended := w.addLines(p)
	if waiting && !ended { // Do not restart the flush timer of an unfinished line, or a growing row of progress dots would never be logged.
		return len(p), nil
	}
	w.stopTimer()
	if wait := partialWait; len(w.partial) > 0 {
		if len(p)%bufferSize == 0 {
			wait = bufferedWait
		}
		w.timer = time.AfterFunc(wait, w.logPartial)
	}
	return len(p), nil
}

// addLines appends p to the buffered partial line and logs all complete lines. It reports whether there were any.
func (w *Writer) addLines(p []byte) (ended bool) {
	rest, prefix := append(w.partial, p...), linePrefix(w.source)
	var out []byte
	for {
		line, after, whole := bytes.Cut(rest, []byte("\n"))
		if len(line) > maxLine {
			n := wholeLength(rest[:maxLine])
			line, after = rest[:n], rest[n:]
		} else if !whole {
			break
		}
		// Replace NUL bytes, because receipts store the last lines in PostgreSQL, which rejects them.
		line = bytes.ReplaceAll(bytes.TrimSuffix(line, []byte("\r")), []byte{0}, []byte("?"))
		omitted := w.Omit != nil && w.Omit(withoutColours(string(line)))
		if !omitted && (len(line) > 0 || !w.logged) {
			w.tail.add(line)
			out = append(append(append(out, prefix...), line...), '\n')
		}
		rest, ended, w.logged = after, true, false
	}
	w.partial = append(w.partial[:0], rest...)
	if len(out) > 0 {
		w.log.add(w.source, out, bytes.Count(out, []byte("\n")))
	}
	return ended
}

func (w *Writer) stopTimer() {
	if w.timer != nil {
		w.timer.Stop()
		w.timer = nil
	}
}

// logPartial logs an unfinished line, such as a prompt, if its newline does not arrive in time. The rest is later logged as a separate line.
func (w *Writer) logPartial() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopTimer()
	n := wholeLength(w.partial)
	if strings.TrimSpace(withoutColours(string(w.partial[:n]))) == "" {
		return
	}
	unfinished := bytes.Clone(w.partial[n:])
	w.partial = w.partial[:n]
	w.addLines([]byte("\n"))
	w.partial, w.logged = unfinished, true
}

// Flush completes the last line if it has no trailing newline.
func (w *Writer) Flush() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopTimer()
	if len(w.partial) > 0 {
		w.addLines([]byte("\n"))
	}
}
