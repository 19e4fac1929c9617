// Package record accumulates the counts of chaos runs in a file of JSON lines, with one line for each kind of fault in
// each passing run.
package record

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"
	"time"
)

// FileEnv is the variable with the record's absolute path. If it is unset, nothing is recorded.
const FileEnv = "FORGEYARD_CHAOS_RECORD"

// SinceEnv is the environment variable that names the oldest commit whose recorded chaos test runs are
// counted. If it is unset, the test runs of HEAD and all its ancestors are counted.
const SinceEnv = "FORGEYARD_CHAOS_SINCE"

// Count records how often a run injected one kind of fault and observed the required outcome.
type Count struct {
	At     time.Time `json:"at"`
	Commit string    `json:"commit,omitempty"` // the abbreviated commit that was tested, if known
	Suite  string    `json:"suite"`
	Fault  string    `json:"fault"`
	Count  int       `json:"count"`
	Owed   int       `json:"owed"` // the required total of this fault over all test runs, as of this count; 0 if there is no target
}

// Counts records how often each fault was injected.
type Counts []Count

// Append appends the counts from one test run to the given file, as JSON lines.
func (t Counts) Append(file string) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return fmt.Errorf("record: %w", err)
	}
	out, err := os.OpenFile(file, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return fmt.Errorf("record: %w", err)
	}
	lines := json.NewEncoder(out)
	for _, c := range t {
		err = errors.Join(err, lines.Encode(c))
	}
	return errors.Join(err, out.Close())
}

// Read reads the fault counts recorded in a file. A missing file counts as empty.
func Read(file string) (t Counts, err error) {
	in, err := os.Open(file)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("record: %w", err)
	}
	defer in.Close()
	lines := bufio.NewScanner(in)
	for n := 1; lines.Scan(); n++ {
		var c Count
		if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
			return nil, fmt.Errorf("record: %s line %d: %w", file, n, err)
		}
		t = append(t, c)
	}
	return t, lines.Err()
}

// Sum returns one total for each combination of test suite and fault, in order of first appearance.
// Each total's Owed field is the current target, not the target recorded with the counts.
func (t Counts) Sum() (sums Counts) {
	at := map[[2]string]int{}
	for _, c := range t {
		key := [2]string{c.Suite, c.Fault}
		i, known := at[key]
		if !known {
			i = len(sums)
			at[key] = i
			sums = append(sums, Count{Suite: c.Suite, Fault: c.Fault, Owed: Owes(c.Suite, c.Fault)})
		}
		sums[i].Count += c.Count
	}
	return sums
}

// Of returns the counts that were recorded at the given commits, or all counts if commits is nil.
func (t Counts) Of(commits []string) (kept Counts) {
	if commits == nil {
		return t
	}
	for _, c := range t {
		for _, id := range commits {
			if c.Commit != "" && strings.HasPrefix(id, c.Commit) {
				kept = append(kept, c)
				break
			}
		}
	}
	return kept
}

// String formats the totals as a table, and marks those below their targets.
func (t Counts) String() string {
	var b strings.Builder
	out := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, c := range t.Sum() {
		owed := ""
		if c.Owed > 0 {
			owed = fmt.Sprintf("of %d owed", c.Owed)
		}
		if c.Count < c.Owed {
			owed += ": NOT REACHED"
		}
		fmt.Fprintf(out, "%s\t%s\t%d\t%s\n", c.Suite, c.Fault, c.Count, owed)
	}
	_ = out.Flush()
	return b.String()
}
