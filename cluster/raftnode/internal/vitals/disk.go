// This file decides from test writes to a disk whether the disk is healthy enough to store a Raft vote.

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
	// LostFile is a file of the store that was deleted or replaced, or "".
	LostFile string
}

// DiskState classifies a disk by its probes.
type DiskState int

// These are the states of a disk. A daemon can store a Raft vote only in the state DiskHealthy.
const (
	DiskHealthy DiskState = iota
	DiskHung
	DiskFailed
	DiskLostFile
)

// DiskHealth is the state of a disk. The zero value is healthy.
type DiskHealth struct {
	State DiskState
	// Cause is the error of the last probe. It is set only for DiskFailed.
	Cause error
	// File names the file that was lost. It is set only in the state DiskLostFile.
	File string
}

// Faulty reports whether the disk is currently unhealthy, so that the daemon could not persist a Raft vote.
func (h DiskHealth) Faulty() bool { return h.State != DiskHealthy }

// Next returns the disk's updated health, given the last probe's result and how long the current probe has been
// running. A faulty disk recovers only after a fast probe, so one that takes a minute per write never looks healthy.
func (h DiskHealth) Next(last Probe, running time.Duration) DiskHealth {
	switch {
	case running > probeLimit, h.Faulty() && last.Took > probeLimit:
		return DiskHealth{State: DiskHung}
	case last.LostFile != "":
		return DiskHealth{State: DiskLostFile, File: last.LostFile}
	case last.Err != nil:
		return DiskHealth{State: DiskFailed, Cause: last.Err}
	}
	return DiskHealth{}
}

// Describe returns the fault as a message for operators, or "" for a healthy disk.
func (h DiskHealth) Describe() string {
	switch h.State {
	case DiskHung:
		return "a write to its disk has not finished within " + probeLimit.String()
	case DiskLostFile:
		return h.File + " was deleted or replaced"
	case DiskFailed:
		cause := h.Cause
		if path, ok := errors.AsType[*fs.PathError](cause); ok {
			cause = path.Err // Leave out the file's name, which differs from probe to probe.
		}
		return "a write to its disk has failed: " + cause.Error()
	}
	return ""
}
