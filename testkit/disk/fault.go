// This file defines the faults that a supervisor injects, and counts their hits.

package disk

import (
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Fault refuses or delays operations. Zero fields match everything.
type Fault struct {
	Op    Op
	Path  string        // a substring of the file's path
	Skip  int           // the number of matching operations to let through before the fault begins
	Times int           // number of matching operations to hit; 0 means all
	Errno unix.Errno    // the error to return; 0 lets the operation run
	Delay time.Duration // added latency, or Hang
}

// Hang is a Delay that blocks the operation until the process exits.
const Hang time.Duration = -1

type activeFault struct {
	Fault
	seen, hit int
}

// take reports whether the fault applies to this operation.
func (f *activeFault) take(op Op, path string) bool {
	if f.Op != 0 && f.Op != op || !strings.Contains(path, f.Path) {
		return false
	}
	f.seen++
	if f.seen <= f.Skip || f.Times > 0 && f.hit == f.Times {
		return false
	}
	f.hit++
	return true
}
