// Package journal reads an agent's journal of the jobs that it has started.
package journal

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/roles/runner"
)

// Read returns the journal entries in an agent's directory, oldest first, or none if the agent never had a job. It
// includes the rotated file, and returns entries that the rotation copied only once. Only one rotated file is kept, so
// the oldest entries are missing after two rotations.
//
// Like the agent, Read ignores an incomplete last line. To get all entries, call it when the agent is stopped or idle.
func Read(dir string) (entries []runner.Entry, err error) {
	aside, err := lines(filepath.Join(dir, runner.OldStartsFile))
	if err != nil {
		return nil, err
	}
	copied := map[string]bool{}
	for _, line := range aside {
		copied[string(line)] = true
	}
	now, err := lines(filepath.Join(dir, runner.StartsFile))
	if err != nil {
		return nil, err
	}
	// Rotating the journal copies some entries to the start of the new file. Skip those copies. Keep later
	// duplicates, because the agent really wrote them twice.
	for len(now) > 0 && copied[string(now[0])] {
		delete(copied, string(now[0]))
		now = now[1:]
	}
	for _, line := range append(aside, now...) {
		var e runner.Entry
		if err := json.Unmarshal(line, &e); err != nil {
			return nil, fmt.Errorf("the journal in %s: %w", dir, err)
		}
		entries = append(entries, e)
	}
	return entries, nil
}

// lines returns the complete lines of a file, or none if it does not exist.
func lines(file string) (all [][]byte, err error) {
	text, err := os.ReadFile(file)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for line := range bytes.Lines(text) {
		if bytes.HasSuffix(line, []byte("\n")) {
			all = append(all, line)
		}
	}
	return all, nil
}
