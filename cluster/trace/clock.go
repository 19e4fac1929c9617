// This file defines the clock of a trace. It is monotonic and shared by all processes of the machine, and virtual in a synctest bubble.

package trace

import (
	"time"

	"golang.org/x/sys/unix"
)

// anchor pairs a reading of Go's monotonic clock with the machine's CLOCK_MONOTONIC, so that
// times from different processes can be compared. It never changes.
var anchor = newAnchor()

type clockAnchor struct {
	at   time.Time
	mono int64 // the value of CLOCK_MONOTONIC at the time `at`
}

func newAnchor() clockAnchor {
	var ts unix.Timespec
	at := time.Now()
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return clockAnchor{at: at} // Without CLOCK_MONOTONIC, events can still be ordered within this process, but not across processes.
	}
	return clockAnchor{at: at, mono: ts.Nano()}
}

// Mono is the instant t on the trace's time scale, in nanoseconds. Differences
// are exact inside a synctest bubble too, where t is virtual.
func Mono(t time.Time) int64 { return anchor.mono + int64(t.Sub(anchor.at)) }
