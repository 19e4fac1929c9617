// This file defines the resource limits of an attempt.

package executor

// Limits restricts the resources of one attempt. A zero field takes its default. An attempt that exceeds a limit is
// killed with all its processes, and fails with that reason.
type Limits struct {
	Processes int   `json:"processes"` // concurrent processes, not counting threads; default 1024
	Disk      int64 `json:"disk"`      // bytes below the attempt's directory; default 10 GiB
	// DiskFree is how many bytes must stay free on the attempt's file system. It defaults to 256 MiB. When less is free, an
	// attempt is killed only if it uses at least 1/16 of its Disk limit. That spares small jobs when another job fills the disk.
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
