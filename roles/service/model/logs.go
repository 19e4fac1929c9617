// The two logs of an environment on a host: the format of their lines, and the questions that a host answers about them.

package model

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// LogTime is the layout of the time in both logs, which is in UTC. Such times sort as text.
const LogTime = "2006-01-02T15:04:05.000Z"

// LogQuery selects lines of one log. The zero value selects all output.
type LogQuery struct {
	Requests bool      `json:"requests,omitempty"` // the request log, and not the output
	Since    time.Time `json:"since,omitzero"`
	Until    time.Time `json:"until,omitzero"`
	Grep     string    `json:"grep,omitempty"`    // a regular expression in Go's syntax
	Process  string    `json:"process,omitempty"` // such as web, worker, worker.2, the name of a task, or proxy
}

// Validate says what is wrong with the query. The error begins with the field's name.
func (q LogQuery) Validate() error {
	switch _, err := regexp.Compile(q.Grep); {
	case len(q.Grep) > 1024 || len(q.Process) > 64:
		return fmt.Errorf("grep: a pattern has at most 1024 bytes, and the name of a process 64")
	case err != nil:
		return fmt.Errorf("grep: %w; put a backslash before a character that stands for itself", err)
	case !q.Until.IsZero() && q.Until.Before(q.Since):
		return fmt.Errorf("until: %s is before since", q.Until.Format(time.RFC3339))
	case q.Requests && q.Process != "":
		return fmt.Errorf("process: the request log has no processes; leave one of the two out")
	}
	return nil
}

// CheckLogProcess returns an error that lists the names in the live revision's log, if process is not one of them. It
// returns nil while no host runs the environment, because the names are then unknown.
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

// LogLine is one line of either log.
type LogLine struct {
	Host    string `json:"host"`
	Time    string `json:"time"` // see LogTime
	Version string `json:"version,omitempty"`
	Process string `json:"process,omitempty"` // "" for the only process of a service, for `before`, and in lines of earlier keepers
	// Text is what the process has written. A line of the keeper's own begins with "== ".
	Text    string   `json:"text,omitempty"`
	Request *Request `json:"request,omitempty"` // in place of Process and Text
}

// Request is a line of the request log, which is one JSON object.
type Request struct {
	Time    string  `json:"time"` // at which the answer ended
	Host    string  `json:"host"` // the Host header
	Method  string  `json:"method"`
	Path    string  `json:"path"`   // as it was sent, without the query
	Status  int     `json:"status"` // 499: the client went away before the answer
	Bytes   int64   `json:"bytes"`  // of the answer's body
	Millis  float64 `json:"duration_ms"`
	Client  string  `json:"client"`
	Version string  `json:"version"`
	ID      string  `json:"id"` // the X-Request-Id that the process has got
}

// SplitLogLine takes a line of output apart. It is the time, the version and the name of the process, if that has one,
// separated by spaces, and then a tab and the text. Earlier keepers wrote a space in place of that tab.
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

// Lines takes the text apart.
func (h HostLog) Lines() (lines []LogLine) {
	for text := range strings.Lines(h.Text) {
		l := LogLine{Host: h.Host}
		if r := new(Request); text[0] == '{' && json.Unmarshal([]byte(text), r) == nil {
			l.Time, l.Version, l.Request = r.Time, r.Version, r
		} else {
			l.Time, l.Version, l.Process, l.Text = SplitLogLine(strings.TrimRight(text, "\r\n"))
		}
		lines = append(lines, l)
	}
	return lines
}

// String returns the line for a person, without its host.
func (l LogLine) String() string {
	if r := l.Request; r != nil {
		return fmt.Sprintf("%s %s %d %s %s%s %dB %.1fms %s %s", l.Time, l.Version, r.Status, r.Method, r.Host, r.Path, r.Bytes, r.Millis, r.Client, r.ID)
	}
	return strings.TrimSpace(l.Time+" "+l.Version+" "+l.Process) + " " + l.Text
}
