// This file defines the resource limits of an attempt.

package executor

// Limits restricts the resources of one attempt. A zero field takes its default. An attempt that exceeds a limit is
// killed with all its processes, and fails with that reason.
type Limits struct {
	Processes int   `json:"processes"` // concurrent processes, not counting threads; default 1024
	Disk      int64 `json:"disk"`      // bytes below the attempt's directory; default 10 GiB
	// DiskFree is the number of bytes that must stay free on that file system, by default 256 MiB. Below it, only
	// attempts that use at least a sixteenth of Disk are killed, so that small jobs survive beside the one that fills
	// the disk.
	DiskFree int64 `json:"disk_free"`
}

func (l Limits) WithDefaults() Limits {
	if l.Processes <= 0 {
		l.Processes = 1024
	}
	if l.Disk <= 0 {
		l.Disk = 10 << 30
	}
	if l.DiskFree <= 0 {
		l.DiskFree = 256 << 20
	}
	return l
}
