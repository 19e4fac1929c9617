// This file detects leases whose agent sends heartbeats although their work has stalled.

package gateway

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// progressCounters detects stalled jobs on one agent connection. For each lease, it records how long the progress counter
// has been unchanged, in time and in heartbeats. Only the goroutine that processes this agent's messages uses it.
type progressCounters map[string]progressCounter

type progressCounter struct {
	work  uint64
	since time.Time
	beats int // the number of consecutive heartbeats in which "work" has not changed
}

// observe records the progress counters of a heartbeat, and returns the stalled leases. A lease is stalled if its
// counter has not changed for StillBeats heartbeats and for at least the given duration. A counter of 0 is ignored.
func (p *progressCounters) observe(of []wire.Progress, now time.Time, patience time.Duration) (stale map[string]bool) {
	next := make(progressCounters, len(of))
	for _, x := range of {
		s, known := (*p)[x.Lease]
		if known && s.work == x.Work {
			s.beats++
		} else {
			s = progressCounter{work: x.Work, since: now, beats: 1}
		}
		next[x.Lease] = s
		if x.Work != 0 && s.beats >= wire.StillBeats && now.Sub(s.since) >= patience {
			if stale == nil {
				stale = map[string]bool{}
			}
			stale[x.Lease] = true
		}
	}
	*p = next
	return stale
}
