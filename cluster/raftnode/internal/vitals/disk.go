// Whether a daemon could store a vote, judged by the probes of its disk.

package vitals

import (
	"errors"
	"io/fs"
	"time"
)

// probeLimit is how long a probe may take before the disk counts as hung.
const probeLimit = 4 * time.Second

// Probe is the result of one small synced write.
type Probe struct {
	Took time.Duration
	Err  error
}

// DiskFault says why a vote could not be stored, given the last probe and how long the current one has run. A hang
// ends only with a probe that is quick enough, so that a disk that needs a minute for each write never looks sound.
func DiskFault(last Probe, running time.Duration, hadFault bool) string {
	switch {
	case running > probeLimit, hadFault && last.Took > probeLimit:
		return "a write to its disk has not finished within " + probeLimit.String()
	case last.Err != nil:
		cause := last.Err
		if path, ok := errors.AsType[*fs.PathError](cause); ok {
			cause = path.Err // the file's name differs from probe to probe
		}
		return "a write to its disk has failed: " + cause.Error()
	}
	return ""
}
