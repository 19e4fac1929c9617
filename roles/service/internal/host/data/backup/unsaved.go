// This file measures how long the changes of the volumes have waited for a snapshot.

package backup

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// longestStep is the longest time between two signs of progress of a task that does not count as hanging.
const longestStep = time.Minute

// unsavedClock counts towards wire.UnsavedLimit. The time of a change is not known, so it counts from when the volumes
// were last known to be saved.
//
// It stands still while other work rightly keeps interim backups from running. Only a snapshot, or a scan that finds no
// change, sets it back. So frequent rollouts cannot hide a repository that hangs. The zero value stands still.
type unsavedClock struct {
	changed      bool          // whether a scan has found a change since savedAt
	savedAt      time.Time     // the repository has all changes before this time
	counted      time.Duration // the time counted before runningSince
	runningSince time.Time     // zero while the clock stands still
	progressedAt time.Time
}

// run starts or stops the clock.
func (c *unsavedClock) run(runs bool) {
	switch isRunning := !c.runningSince.IsZero(); {
	case runs && !isRunning:
		c.runningSince = time.Now()
		if c.savedAt.IsZero() { // The keeper has just started.
			c.savedAt = c.runningSince
		}
	case !runs && isRunning:
		c.counted, c.runningSince = c.elapsed(), time.Time{}
	}
}

func (c *unsavedClock) elapsed() time.Duration {
	if c.runningSince.IsZero() {
		return c.counted
	}
	return c.counted + time.Since(c.runningSince)
}

// restart records that the repository has all changes before savedAt.
func (c *unsavedClock) restart(savedAt time.Time) {
	c.changed, c.savedAt, c.counted = false, savedAt, 0
	if !c.runningSince.IsZero() {
		c.runningSince = time.Now()
	}
}

// excuseProgress leaves out the time since its last call, unless that was long ago or the limit has been reached.
func (c *unsavedClock) excuseProgress() {
	step := time.Since(c.progressedAt)
	c.progressedAt = time.Now()
	isCounting := !c.runningSince.IsZero() && c.elapsed() < wire.UnsavedLimit
	if isCounting && step <= longestStep {
		c.counted -= min(step, time.Since(c.runningSince))
	}
}

// overdueSince returns savedAt if changes have waited for too long. Otherwise it returns zero, and wakes the loop in
// time for that.
func (c *unsavedClock) overdueSince(loop *eventloop.Loop) time.Time {
	left := wire.UnsavedLimit - c.elapsed()
	switch {
	case !c.changed:
	case left <= 0:
		return c.savedAt.UTC()
	case !c.runningSince.IsZero():
		loop.WakeAt(time.Now().Add(left))
	}
	return time.Time{}
}
