// This file defines the two logs that a host keeps for an environment, which are its output and its requests, and the
// queries on them.

package model

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// LogTime is the time layout in both logs. Times are in UTC, so they sort correctly as text.
const LogTime = "2006-01-02T15:04:05.000Z"

// LogQuery selects lines of one log. The zero value selects all output.
type LogQuery struct {
	Requests bool      `json:"requests,omitempty"` // selects the request log instead of the output
	Since    time.Time `json:"since,omitzero"`
	Until    time.Time `json:"until,omitzero"`
	Grep     string    `json:"grep,omitempty"`    // a regular expression in Go's syntax
	Process  string    `json:"process,omitempty"` // such as web, worker, worker.2, the name of a task, or proxy
}

// Validate returns an error if the query is invalid. The error begins with the field's name.
func (q LogQuery) Validate() error {
	switch _, err := regexp.Compile(q.Grep); {
	case len(q.Grep) > 1024 || len(q.Process) > 64:
		return fmt.Errorf("grep: the pattern may have at most 1024 bytes, and the process name at most 64")
	case err != nil:
		return fmt.Errorf("grep: %w; escape a special character with a backslash", err)
	case !q.Until.IsZero() && q.Until.Before(q.Since):
		return fmt.Errorf("until: %s is earlier than the time given as `since`", q.Until.Format(time.RFC3339))
	case q.Requests && q.Process != "":
		return fmt.Errorf("process: the request log cannot be filtered by process; leave out either the parameter `process` or `requests`")
	}
	return nil
}

// CheckLogProcess checks that process is a valid name by which to filter the environment's log. The error
// lists the valid names. If no host runs the environment, the names are unknown, so any name is accepted.
func (e Environment) CheckLogProcess(process string) error {
	var names []string
	for _, h := range e.Hosts {
		if h.Version != "" && h.Processes == "" {
			names = append(names, Web)
		}
		for entry := range strings.SplitSeq(h.Processes, ", ") {
			if name, _, found := strings.Cut(entry, " "); found {
				names = append(names, name)
			}
		}
	}
	if len(names) == 0 {
		return nil
	}
	for _, task := range e.Tasks {
		names = append(names, task.Name)
	}
	names = slices.Compact(slices.Sorted(slices.Values(append(names, "proxy"))))
	if name, _, _ := strings.Cut(process, "."); process == "" || slices.Contains(names, name) {
		return nil
	}
	return fmt.Errorf("%s has no process or task %q; it has %s", e.Name, process, strings.Join(names, ", "))
}

// LogLine is one line of a service's output or of its request log.
type LogLine struct {
	Host    string `json:"host"`
	Time    string `json:"time"` // in the layout LogTime
	Version string `json:"version,omitempty"`
	// Process names the process that wrote the line. It is empty if the service has only one process, and for the
	// `before` command.
	Process string `json:"process,omitempty"`
	// Text is the line that the process wrote. Lines that Forgeyard itself adds begin with "== ".
	Text    string   `json:"text,omitempty"`
	Request *Request `json:"request,omitempty"` // set instead of Process and Text for the request log
}

// Request is a line of the request log, which is one JSON object.
type Request struct {
	Time    string  `json:"time"` // when the response was complete
	Host    string  `json:"host"` // the Host header
	Method  string  `json:"method"`
	Path    string  `json:"path"`   // as the client sent it, without the query
	Status  int     `json:"status"` // 499 if the client disconnected before the response
	Bytes   int64   `json:"bytes"`  // the size of the response body
	Millis  float64 `json:"duration_ms"`
	Client  string  `json:"client"`
	Version string  `json:"version"`
	ID      string  `json:"id"` // the X-Request-Id that was passed to the process
}

// SplitLogLine parses a line of the output log. A line consists of the time, the version and an optional process name,
// separated by spaces, followed by a tab and the text. Forgeyard releases before 0.5.0 wrote a space instead of the tab.
func SplitLogLine(line string) (at, version, process, text string) {
	head, text, found := strings.Cut(line, "\t")
	if !found || strings.Count(head, " ") > 2 {
		at, line, _ = strings.Cut(line, " ")
		version, text, _ = strings.Cut(line, " ")
		return at, version, "", text
	}
	at, head, _ = strings.Cut(head, " ")
	version, process, _ = strings.Cut(head, " ")
	return at, version, process, text
}

// Lines parses Text into its lines.
func (h HostLog) Lines() (lines []LogLine) {
	lines = slices.Grow(lines, strings.Count(h.Text, "\n"))
	for h.Text != "" {
		lines = append(lines, h.CutLine())
	}
	return lines
}

// CutLine removes the first line from Text, and parses it.
func (h *HostLog) CutLine() LogLine {
	l := LogLine{Host: h.Host}
	text, rest, _ := strings.Cut(h.Text, "\n")
	if r := parseRequest(text); r != nil {
		l.Time, l.Version, l.Request = r.Time, r.Version, r
	} else {
		l.Time, l.Version, l.Process, l.Text = SplitLogLine(strings.TrimRight(text, "\r"))
	}
	h.Text = rest
	return l
}

// parseRequest returns nil unless a line is one of the request log.
func parseRequest(line string) *Request {
	if !strings.HasPrefix(line, "{") {
		return nil
	}
	var r Request
	if json.Unmarshal([]byte(line), &r) != nil {
		return nil
	}
	return &r
}

// String formats the line for display, without its host.
func (l LogLine) String() string { return string(l.AppendTo(nil)) }

// AppendTo appends the result of String to b.
func (l LogLine) AppendTo(b []byte) []byte {
	if r := l.Request; r != nil {
		return fmt.Appendf(b, "%s %s %d %s %s%s %dB %.1fms %s %s",
			l.Time, l.Version, r.Status, r.Method, r.Host, r.Path, r.Bytes, r.Millis, r.Client, r.ID)
	}
	start := len(b)
	for _, part := range [...]string{l.Time, l.Version, l.Process} {
		b = append(append(b, part...), ' ')
	}
	return append(append(append(b[:start], bytes.TrimSpace(b[start:])...), ' '), l.Text...)
}

// AppendJSON appends the line as a JSON object to b. For a line of the output, it is several times as fast as Marshal.
func (l LogLine) AppendJSON(b []byte) []byte {
	if l.Request != nil {
		text, _ := json.Marshal(l) // Marshal cannot fail for strings and finite numbers.
		return append(b, text...)
	}
	const required = 2
	names := [...]string{`{"host":`, `,"time":`, `,"version":`, `,"process":`, `,"text":`}
	for i, value := range [...]string{l.Host, l.Time, l.Version, l.Process, l.Text} {
		if value != "" || i < required {
			b, _ = jsontext.AppendQuote(append(b, names[i]...), value) // It replaces invalid UTF-8, as Marshal does.
		}
	}
	return append(b, '}')
}
