// This file prints job logs, as text or as structured output. Text is written unchanged to a pipe, and
// sanitized for a terminal. With several jobs, each line is prefixed with its job's name.

package runcmd

import (
	"bytes"
	"encoding/json"
	"io"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// LogLine is one line of a log, as -o json and yaml give it: one document per line.
type LogLine struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Run        string `json:"run"`
	Job        string `json:"job"`
	Attempt    int    `json:"attempt"`
	Text       string `json:"text"` // the line's text, with invalid UTF-8 replaced
}

// logPrinter puts the logs of several jobs on one output, line by line.
type logPrinter struct {
	app   *app
	run   string
	width int // the width of the job name before each line, or 0 for no name
	mu    sync.Mutex
}

// newLogPrinter returns a printer for the logs of the given jobs. If there are several jobs, it reserves a column that fits their names.
func (a *app) newLogPrinter(run string, jobs []string) *logPrinter {
	p := &logPrinter{app: a, run: run}
	if len(jobs) > 1 {
		for _, j := range jobs {
			p.width = max(p.width, render.Columns(shell.Clean(j)))
		}
	}
	return p
}

// verbatim reports whether the log's bytes are written unchanged.
func (p *logPrinter) verbatim() bool {
	return p.width == 0 && !p.app.IO.OutTTY && !p.app.Structured()
}

// log returns the writer for one attempt's log. Closing it terminates an unfinished last line.
func (p *logPrinter) log(job string, attempt int) io.WriteCloser {
	return &logLines{p: p, job: job, attempt: attempt}
}

// logLines is a writer that splits one log into lines.
type logLines struct {
	p       *logPrinter
	job     string
	attempt int
	rest    []byte // the buffered part of an unfinished line
	open    bool   // whether a part of the unfinished line has already been printed
}

// maxLogLine is the length in bytes at which an unfinished line is printed anyway.
const maxLogLine = 64 << 10

func (l *logLines) Write(b []byte) (int, error) {
	l.p.mu.Lock()
	defer l.p.mu.Unlock()
	if l.p.verbatim() {
		return l.p.app.IO.Out.Write(b)
	}
	l.rest = append(l.rest, b...)
	for {
		i := bytes.IndexByte(l.rest, '\n')
		if i < 0 && len(l.rest) < maxLogLine {
			break
		}
		if i < 0 {
			i = lastWholeByte(l.rest)
		}
		if err := l.line(l.rest[:i+1]); err != nil {
			return 0, err
		}
		l.rest = l.rest[i+1:]
	}
	return len(b), l.eager()
}

// eager prints a partial line without waiting for its newline, so that progress dots and prompts
// appear immediately. It does nothing if several logs are being shown.
func (l *logLines) eager() error {
	if l.p.width > 0 || l.p.app.Structured() || len(l.rest) == 0 || bytes.ContainsAny(l.rest, "\x1b\r") || !utf8.Valid(l.rest) {
		return nil
	}
	part := l.rest
	l.rest, l.open = nil, true
	_, err := io.WriteString(l.p.app.IO.Out, sanitizeLog(string(part), false))
	return err
}

// Close prints any unfinished last line.
func (l *logLines) Close() error {
	l.p.mu.Lock()
	defer l.p.mu.Unlock()
	if len(l.rest) == 0 && !l.open {
		return nil
	}
	return l.line(l.rest)
}

func (l *logLines) line(raw []byte) error {
	a := l.p.app
	text := strings.TrimSuffix(strings.TrimSuffix(string(raw), "\n"), "\r")
	if a.Structured() {
		doc := LogLine{APIVersion: shell.APIVersion, Kind: "LogLine", Run: l.p.run, Job: l.job, Attempt: l.attempt, Text: strings.ToValidUTF8(text, "\ufffd")}
		return a.document(doc)
	}
	l.open = false
	p := a.Painter()
	if a.IO.OutTTY {
		text = sanitizeLog(text, p.Colour)
	}
	prefix := ""
	if l.p.width > 0 {
		name := shell.Clean(l.job)
		prefix = p.Paint(shell.Cell{Text: name, Colour: "36"}) + strings.Repeat(" ", l.p.width-render.Columns(name)) + " | "
	}
	for part := range strings.SplitSeq(text, "\n") {
		p.WriteString(prefix + part + "\n")
	}
	_, err := io.WriteString(a.IO.Out, p.String())
	return err
}

// document writes one document of a stream. JSON has one document per line, and YAML separates them with ---.
func (a *app) document(doc any) error {
	if a.Format == shell.FormatYAML {
		if _, err := io.WriteString(a.IO.Out, "---\n"); err != nil {
			return err
		}
		return shell.WriteYAML(a.IO.Out, doc)
	}
	b, err := json.Marshal(doc)
	if err != nil {
		return err
	}
	_, err = a.IO.Out.Write(append(b, '\n'))
	return err
}

// sanitizeLog removes a job's control sequences, except for colours if they are enabled. A job thus cannot move the cursor,
// set the title or overwrite output.
func sanitizeLog(text string, colour bool) string {
	lines := strings.Split(strings.ReplaceAll(text, "\r", "\n"), "\n")
	for i, line := range lines {
		lines[i] = render.CleanLog(line, colour)
	}
	return strings.Join(lines, "\n")
}

// lastWholeByte returns the index of the last byte of text that is not part of an unfinished character.
func lastWholeByte(text []byte) int {
	for i := len(text) - 1; i >= max(0, len(text)-utf8.UTFMax); i-- {
		if utf8.RuneStart(text[i]) && !utf8.FullRune(text[i:]) {
			return i - 1
		}
	}
	return len(text) - 1
}
