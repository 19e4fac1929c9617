// The limits of one attempt and their defaults.

package executor

// Limits bound what one attempt may take of its machine. A zero field takes its
// default. An attempt that breaks one is killed as a whole and fails with that reason.
type Limits struct {
	Processes int   `json:"processes"` // at a time, threads not counted; 1024
	Disk      int64 `json:"disk"`      // bytes below the attempt's directory; 10 GiB
	// DiskFree is how many bytes stay free on that file system; 256 MiB. Below
	// it an attempt is killed whose own directory holds a sixteenth of Disk or
	// more: the neighbours of one that fills the disk are left alone.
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
