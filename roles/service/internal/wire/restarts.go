// When the restarts in a report are a crash loop. Doctor and the notifications agree on that.

package wire

import (
	"maps"
	"slices"
)

// CrashLimit is how many restarts of one process within ten minutes are a failure.
const CrashLimit = 3

// MostRestarted returns the process with the most restarts. Several that have each crashed once are no crash loop.
func (r Report) MostRestarted() (process string, restarts int) {
	if len(r.ProcessRestarts) == 0 { // it has one process, or an earlier keeper
		return "its process", r.Restarts
	}
	for _, name := range slices.Sorted(maps.Keys(r.ProcessRestarts)) {
		if n := r.ProcessRestarts[name]; n > restarts {
			process, restarts = name, n
		}
	}
	return process, restarts
}
