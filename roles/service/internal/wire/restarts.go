// This file detects a crash loop from the restarts in a report. Doctor and the notifications share this rule.

package wire

import (
	"maps"
	"slices"
)

// CrashLimit is how many restarts of one process within ten minutes are a failure.
const CrashLimit = 3

// MostRestarted returns the process with the most restarts. Restarts are not summed, because several processes that each crashed once are not a crash loop.
func (r Report) MostRestarted() (process string, restarts int) {
	if len(r.ProcessRestarts) == 0 { // a single process
		return "its process", r.Restarts
	}
	for _, name := range slices.Sorted(maps.Keys(r.ProcessRestarts)) {
		if n := r.ProcessRestarts[name]; n > restarts {
			process, restarts = name, n
		}
	}
	return process, restarts
}
