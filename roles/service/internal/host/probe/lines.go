// This file filters a service's output. It recognizes the lines that the service logs for successful
// health probes, which would otherwise fill the log.

package probe

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const userAgent = "forgeyard-health"

// Lines filters out the lines that a service logs about the keeper's health probes. It drops at most one line for
// each probe sent, so a visitor's request for the same path still appears in the log. It is safe for concurrent use.
type Lines struct {
	path string // the path that the probes request (health.http)
	note func(string)

	mu         sync.Mutex
	unlogged   int  // the number of probes whose line has not appeared in the service's log yet
	logsAgents bool // logsAgents is set once a log line has contained the probes' User-Agent.
	omitted    bool
	pages      []string // the latest pages to which a redirect has led a probe, each with and without its query
}

// NewLines returns a filter that omits the log lines that health probes cause in one process. The filter calls note once, when it first omits a line.
func NewLines(health model.Health, note func(string)) *Lines {
	return &Lines{path: health.HTTP, note: note}
}

// expect records that a probe is being sent. It does nothing on a nil value.
func (l *Lines) expect() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unlogged++
}

// expectPage records that a probe follows a redirect to a page. It does nothing on a nil value.
func (l *Lines) expectPage(page *url.URL) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pages = append(l.pages, page.RequestURI(), page.Path)
	l.pages = l.pages[max(0, len(l.pages)-2*maxRedirects):]
}

// Omit reports whether a line of the process's output records a successful probe.
func (l *Lines) Omit(line string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	named := strings.Contains(line, userAgent)
	// Keep log lines that could come from a visitor. For example, a request for the front page may be either a health probe or a visit.
	mayBeVisitor := l.path == "" || l.path == "/" || l.logsAgents || strings.Contains(line, "Mozilla/")
	if l.unlogged == 0 || !named && mayBeVisitor {
		return false
	}
	status := loggedStatus(line, cmp.Or(l.path, "/"))
	for _, page := range l.pages {
		if status == 0 {
			status = loggedStatus(line, page)
		}
	}
	if status == 0 {
		return false
	}
	l.unlogged--
	l.logsAgents = named
	if !named { // Stop expecting log lines for earlier probes. Allow for one more line, because a redirected probe makes a second request.
		l.unlogged = min(l.unlogged, 1)
	}
	passes := status < http.StatusBadRequest || l.path == "" && status < http.StatusInternalServerError
	if passes && !l.omitted {
		l.omitted = true
		l.note("the lines about successful health probes (GET " + cmp.Or(l.path, "/") + ") are left out of this log")
	}
	return passes
}

// fieldLabels puts a space between the keys and values in a JSON or logfmt log line, so that the line can be split into words.
var fieldLabels = strings.NewReplacer(`":`, " ", "path=", " ", "method=", " ", "status=", " status ")

// loggedStatus returns the HTTP status from an access log line for a GET of path, or 0 for any other line. Log formats differ, so
// it guesses. It prefers a number after a status label, then one after the path, then the first number that could be a status.
func loggedStatus(line, path string) int {
	const longest = 2000 // in bytes
	if len(line) > longest || !strings.Contains(line, http.MethodGet) {
		return 0
	}
	words := strings.FieldsFunc(fieldLabels.Replace(line), func(r rune) bool {
		return strings.ContainsRune(" \t\"',|{}[]()", r)
	})
	at := slices.Index(words, path)
	if at < 0 || !slices.Contains(words, http.MethodGet) {
		return 0
	}
	if label := slices.IndexFunc(words, func(w string) bool { return w == "status" || w == "statusCode" || w == "status_code" }); label >= 0 {
		at = label
	}
	for _, word := range slices.Concat(words[at:], words[:at]) {
		if status, err := strconv.Atoi(word); err == nil && status >= 200 && status < 600 {
			return status
		}
	}
	return 0
}
