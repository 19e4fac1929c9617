// The file systems of a host, and when their free space is too little.

package model

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/transport/units"
)

// Disk is a file system that holds a keeper's folder, its images, or volumes.
type Disk struct {
	Path       string `json:"path"` // of a folder on it
	Free       int64  `json:"free"` // in bytes
	Size       int64  `json:"size"`
	FreeInodes int64  `json:"free_inodes,omitempty"`
	Inodes     int64  `json:"inodes,omitempty"` // absent: it has no fixed number of them
	// Environments have their data or volumes on it. The field is absent if all environments of the host depend on the disk.
	Environments []string `json:"environments,omitempty"`
}

// Concerns reports whether an environment depends on the disk.
func (d Disk) Concerns(environment string) bool {
	return len(d.Environments) == 0 || slices.Contains(d.Environments, environment)
}

// Low reports whether space is about to run out. That is below a tenth of the disk, but at least 1 GiB and at most 10 GiB.
// A disk under 4 GiB is low below a quarter.
func (d Disk) Low() bool {
	return d.Free < max(min(d.Size/10, 10<<30), min(d.Size/4, 1<<30)) || d.lowOnInodes()
}

func (d Disk) lowOnInodes() bool { return d.FreeInodes < d.Inodes/20 }

// Full reports whether writes fail, or are about to.
func (d Disk) Full() bool {
	return d.Free < min(d.Size/20, 64<<20) || d.FreeInodes < min(d.Inodes/20, 100)
}

// String describes the free space, like "the disk of /var/lib/forgeyard-host is full: 0 B of 40 GiB free".
func (d Disk) String() string {
	text, state := "the disk of "+d.Path, " has "
	if d.Full() {
		state = " is full: "
	} else if d.Low() {
		state = " is nearly full: "
	}
	text += fmt.Sprintf("%s%s of %s free", state, units.Bytes(d.Free), units.Bytes(d.Size))
	if d.lowOnInodes() {
		text += fmt.Sprintf(", and %d of %d inodes", d.FreeInodes, d.Inodes)
	}
	return text
}

// FullestDisk returns the disk that needs attention first; nil if there is none.
func FullestDisk(disks []Disk) *Disk {
	before := func(a, b Disk) bool {
		switch {
		case a.Full() != b.Full():
			return a.Full()
		case a.Low() != b.Low():
			return a.Low()
		}
		return a.Free < b.Free
	}
	var fullest *Disk
	for _, d := range disks {
		if fullest == nil || before(d, *fullest) {
			fullest = &d
		}
	}
	return fullest
}

// DisksOf returns the host's disks that an environment depends on.
func (h Host) DisksOf(environment string) []Disk {
	return slices.DeleteFunc(slices.Clone(h.Disks), func(d Disk) bool { return !d.Concerns(environment) })
}
