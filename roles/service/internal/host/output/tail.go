// This file keeps the lines that explain a failure: those that look like errors, and the last ones.

package output

import (
	"slices"
	"strings"
	"sync"
)

const (
	tailLines = 20
	tailWidth = 1000
	// excerptLines is how many lines of a process's output go into a failure report. A daemon stores only
	// the last tailLines lines of a report, and two of them are reserved for the keeper's advice.
	excerptLines = tailLines - 2
	// maxErrors is how many error lines of a program's output are kept: half from the start and half from
	// the end. The last ones matter because a program may log harmless errors before the fatal one.
	maxErrors = 6
)

// Tail holds the last lines of one instance, and also earlier error lines that a long stack trace would push out.
type Tail struct {
	mu        sync.Mutex
	last      []string
	errors    []string
	continued bool // continued is true if the last error line, such as "rake aborted!", has its details on the next line.
}

func (t *Tail) add(line []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(line) > tailWidth {
		line = line[:wholeLength(line[:tailWidth])]
	}
	text := string(line)
	t.last = append(t.last[max(0, len(t.last)-tailLines+1):], text)
	plain := strings.TrimSpace(withoutColours(text))
	if plain == "" || !t.continued && !looksLikeError(plain) {
		return
	}
	t.continued = strings.HasSuffix(plain, ":") || strings.HasSuffix(plain, "!")
	if !slices.Contains(t.errors, text) { // Skip duplicates, because a process that is restarted repeats its error.
		if t.errors = append(t.errors, text); len(t.errors) > maxErrors {
			t.errors = slices.Delete(t.errors, maxErrors/2, maxErrors/2+1)
		}
	}
}

// Lines returns a copy of the last lines of output. If earlier output contained error lines, Lines
// drops the oldest of the last lines to include them.
func (t *Tail) Lines() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	errorsBefore := func(count int) (earlier, end []string) {
		end = t.last[max(0, len(t.last)-count):]
		return slices.DeleteFunc(slices.Clone(t.errors), func(line string) bool { return slices.Contains(end, line) }), end
	}
	if earlier, _ := errorsBefore(excerptLines); len(earlier) == 0 {
		return slices.Clone(t.last)
	}
	earlier, end := errorsBefore(excerptLines - len(t.errors) - 1)
	return slices.Concat(earlier, []string{"== the lines above are earlier errors; the output ends with:"}, end)
}

// Cause returns the line that most likely explains a failure: the first that looks like an error, or else the last.
func (t *Tail) Cause() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case len(t.errors) > 0:
		return strings.TrimSpace(t.errors[0])
	case len(t.last) > 0:
		return strings.TrimSpace(t.last[len(t.last)-1])
	}
	return ""
}

// looksLikeError reports whether a line looks like an error message. It uses no regular expression, because it runs on every line of every service.
func looksLikeError(line string) bool {
	for _, frame := range []string{"at ", "from ", `File "`, "#", "raise ", "throw ", "== "} {
		if strings.HasPrefix(line, frame) {
			return false
		}
	}
	if strings.Contains(line, ":in ") { // Do not skip Ruby's first stack frame, because the error message follows it on the same line.
		return strings.Contains(line, "': ")
	}
	line = strings.ToLower(line)
	for _, word := range []string{"error", "exception", "fatal", "panic", "emerg", "aborted", "failed", "caused by", "denied", "refused", "cannot"} {
		for _, rest, found := strings.Cut(line, word); found; _, rest, found = strings.Cut(rest, word) {
			// Require the word to end here, which excludes names such as error_log and errors.rb.
			if rest == "" || strings.IndexByte(" \t:!)]\"", rest[0]) >= 0 {
				return true
			}
		}
	}
	return false
}
