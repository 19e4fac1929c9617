// This file decides whether a test has caught a mutant.

package mutants

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Run is one run of a test.
type Run struct {
	Failed bool
	Output string
	Took   time.Duration
}

// Trial holds the results of running one test twice: on the original code, and with a planted bug.
type Trial struct{ Clean, Planted Run }

// ErrSurvived means that a test still passed after the bug that it should detect was deliberately introduced.
var ErrSurvived = errors.New("the mutant survived")

// verdict returns nil if the test passed without the fault, and one of its assertions failed with the fault. A test that
// hangs or panics does not count as catching the fault.
func (t Trial) verdict() error {
	switch {
	case t.Clean.Failed:
		return fmt.Errorf("the test fails without the mutant:\n%s", t.Clean.Output)
	case !strings.Contains(t.Clean.Output, "--- PASS: "):
		return errors.New("no test of this name ran")
	case !t.Planted.Failed:
		return ErrSurvived
	case strings.Contains(t.Planted.Output, "panic: test timed out"):
		return errors.New("the test hangs with the mutant, which does not count as catching it")
	case t.Finding() == "":
		return fmt.Errorf("no assertion failed:\n%s", t.Planted.Output)
	}
	return nil
}

// These patterns match the parts of a failed assertion's output: its location, the error, and the test's message.
var (
	failure = regexp.MustCompile(`(?s)Error Trace:(.*?)\n\s+Error:\s+(.*?)\n\s+Test:[^\n]*(?:\n\s+Messages:\s+([^\n]*))?`)
	logLine = regexp.MustCompile(`\w+_test\.go:\d+: \S.*`)
	place   = regexp.MustCompile(`[^/\s]+_test\.go:\d+`)
)

// Finding returns the message of the test's first failed assertion, or "" if none failed.
func (t Trial) Finding() string {
	m := failure.FindStringSubmatch(t.Planted.Output)
	if m == nil {
		return plainFinding(t.Planted.Output)
	}
	wrong, _, _ := strings.Cut(strings.Join(strings.Fields(m[2]), " "), " Diff: ")
	says := []string{strings.Join(place.FindAllString(m[1], -1), " < "), m[3], wrong}
	says = slices.DeleteFunc(says, func(s string) bool { return s == "" })
	return clip(strings.Join(says, ": "), 150)
}

// plainFinding extracts the failure message of a test that failed through t.Error. The output of
// t.Error looks like that of t.Log, so plainFinding takes the last message.
func plainFinding(output string) string {
	lines := logLine.FindAllString(output, -1)
	if lines == nil || !strings.Contains(output, "--- FAIL: ") || strings.Contains(output, "\npanic: ") {
		return ""
	}
	return clip(lines[len(lines)-1], 150)
}

func clip(s string, n int) string {
	if r := []rune(s); len(r) > n {
		return string(r[:n-1]) + "…"
	}
	return s
}
