// This file reads a range of lines.

package joblog

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"strings"
)

// Line is one log line as a terminal would display it.
type Line struct {
	Number int
	Spans  []Span
	Cut    bool // whether the line was truncated because it is too long
}

// Text is the line without its colours.
func (l Line) Text() string {
	var text strings.Builder
	for _, s := range l.Spans {
		text.WriteString(s.Text)
	}
	return text.String()
}

var errEnough = errors.New("the rest of the log is not needed")

// each passes a range of lines to a callback, in pieces. The last piece of each line ends with a newline.
func (o Outline) each(read Source, first, last int, part func(line int, p []byte) error) error {
	at := o.before(first)
	err := read(at.offset, writerFunc(func(p []byte) error {
		for piece := range bytes.Lines(p) {
			if at.line >= first {
				if err := part(at.line, piece); err != nil {
					return err
				}
			}
			if piece[len(piece)-1] == '\n' {
				if at.line++; at.line > last {
					return errEnough
				}
			}
		}
		return nil
	}))
	if errors.Is(err, errEnough) {
		return nil
	}
	return err
}

// CopyLine writes one line as it is stored, however long it is.
func (o Outline) CopyLine(w io.Writer, read Source, line int) error {
	return o.each(read, line, line, func(_ int, p []byte) error {
		_, err := w.Write(p)
		return err
	})
}

// maxRaw is the maximum number of bytes of one log line that are rendered. Longer lines are truncated.
const maxRaw = 32 << 10

// Read returns the lines in the range [first, last]. A colour that was set in an earlier line is not applied.
func (o Outline) Read(read Source, first, last int) (lines []Line, err error) {
	var raw []byte
	var term terminal
	finish := func(number int) {
		spans, cut := term.line(raw[:min(len(raw), maxRaw)])
		lines, raw = append(lines, Line{number, spans, cut || len(raw) > maxRaw}), raw[:0]
	}
	err = o.each(read, first, last, func(number int, p []byte) error {
		if raw = append(raw, p...); len(raw) > maxRaw {
			// A progress bar can redraw one line for megabytes. Only its last states show.
			if i := bytes.LastIndexByte(bytes.TrimRight(raw, "\r\n"), '\r'); i > 0 {
				raw = append(raw[:0], raw[i:]...)
			}
			raw = raw[:min(len(raw), maxRaw+1)]
		}
		if p[len(p)-1] == '\n' {
			finish(number)
		}
		return nil
	})
	if len(raw) > 0 {
		finish(first + len(lines))
	}
	return lines, err
}

// errorLine matches the error lines of compilers and crashing programs. Such programs exit soon afterwards, so only the end of a log is searched.
var errorLine = regexp.MustCompile(`(?i)\b(error|fatal|panic)(\[\w+\])?:|^\W*(ERROR|not ok)\b|^Traceback |\w(Error|Exception): |^\S+:\d+:\d+: `)

// FirstError returns the number of the first of these lines that is in the last step and looks like an error, or 0 if
// none is.
func (o Outline) FirstError(lines []Line) int {
	for _, l := range lines {
		if n := len(o.Steps); n > 0 && l.Number <= o.Steps[n-1].First {
			continue
		}
		if text := l.Text(); errorLine.MatchString(text[:min(len(text), 256)]) && !strings.Contains(text, "warning:") {
			return l.Number
		}
	}
	return 0
}
