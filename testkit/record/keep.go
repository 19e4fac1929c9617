// This file adds the fault counts of one test run to the record, the file that accumulates them over all runs.

package record

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// These constants name the total time that all suites spend injecting faults into real processes. It is
// recorded like a fault count, with realProcesses in place of a suite's name. The target is one hour.
const (
	realProcesses  = "real processes"
	secondsOfThese = "seconds of scenarios that break them"
)

// Suite collects the counts of one run of a suite. Subtests may add to it concurrently.
type Suite struct {
	name string

	mu     sync.Mutex
	counts Counts
	broken []span
}

type span struct{ from, to time.Time }

// Begin starts recording one execution of a test suite. Call it first in the suite's top-level test, so that its cleanup runs
// last. Once t, its subtests and its other cleanups have finished, the counts are appended to the file named by FileEnv, and
// printed with the totals. Nothing is recorded if the test fails, so the file holds only executions without violations.
func Begin(t testing.TB, name string) *Suite {
	t.Helper()
	if strings.Contains(t.Name(), "/") {
		t.Fatalf("record: %s knows nothing of the subtests beside it: begin %s in the test of all of them", t.Name(), name)
	}
	s := &Suite{name: name}
	file := os.Getenv(FileEnv)
	var commit string
	var commits []string
	if file != "" {
		if !filepath.IsAbs(file) {
			t.Fatalf("record: %s=%s is not absolute: each suite, in its own folder, would keep a file of its own", FileEnv, file)
		}
		var err error
		if commit, err = head(t.Context()); err != nil {
			t.Fatal(err)
		}
		if commits, err = Commits(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		run := s.all(commit)
		printed(t, "this run", run)
		switch {
		case file == "" || len(run) == 0:
			return
		case t.Failed():
			t.Log("a run that failed is not added to the record")
			return
		}
		if err := run.Append(file); err != nil {
			t.Error(err)
			return
		}
		all, err := Read(file)
		if err != nil {
			t.Error(err)
			return
		}
		printed(t, "over runs", append(Owed(), all.Of(commits)...).of(run))
	})
	return s
}

// Add records how often a fault was injected and its consequences were checked. The function Owed lists how often each fault must be injected in total.
func (s *Suite) Add(fault string, count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts = append(s.counts, Count{Suite: s.name, Fault: fault, Count: count})
}

// Broken adds a period to the total time for which real processes were tested under faults. The period covers a whole
// scenario, including its setup and recovery. Overlapping periods, such as those of two concurrent fleets, count once.
func (s *Suite) Broken(from, to time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.broken = append(s.broken, span{from, to})
}

// all returns the suite's fault counts, stamped with the commit and the current time.
func (s *Suite) all(commit string) Counts {
	s.mu.Lock()
	defer s.mu.Unlock()
	run := slices.Clone(s.counts)
	if len(s.broken) > 0 {
		run = append(run, Count{Suite: realProcesses, Fault: secondsOfThese, Count: int(union(s.broken).Seconds())})
	}
	for i := range run {
		run[i].At, run[i].Commit = time.Now().UTC().Truncate(time.Second), commit
		run[i].Owed = Owes(run[i].Suite, run[i].Fault)
	}
	return run
}

// union returns the total time that is covered by at least one of the spans.
func union(spans []span) (total time.Duration) {
	var end time.Time
	for _, s := range slices.SortedFunc(slices.Values(spans), func(a, b span) int { return a.from.Compare(b.from) }) {
		if s.from.Before(end) {
			s.from = end
		}
		if s.to.After(s.from) {
			total += s.to.Sub(s.from)
			end = s.to
		}
	}
	return total
}

func printed(t testing.TB, what string, counts Counts) {
	for line := range strings.Lines(counts.String()) {
		t.Logf("%s: %s", what, strings.TrimSpace(line))
	}
}

// of filters t, keeping only the counts of the test suites that appear in run.
func (t Counts) of(run Counts) (kept Counts) {
	for _, c := range t {
		if slices.ContainsFunc(run, func(r Count) bool { return r.Suite == c.Suite }) {
			kept = append(kept, c)
		}
	}
	return kept
}
