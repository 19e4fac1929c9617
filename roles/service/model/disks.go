// This file describes the file systems of a host, and decides when they are running out of space.

package model

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/transport/units"
)

// Disk is a file system of a host that holds the files of its services, their images, or their volumes.
type Disk struct {
	Path       string `json:"path"` // the path of a folder on the file system
	Free       int64  `json:"free"` // in bytes
	Size       int64  `json:"size"`
	FreeInodes int64  `json:"free_inodes,omitempty"`
	Inodes     int64  `json:"inodes,omitempty"` // the total number of inodes; absent if that is not fixed
	// Environments lists the environments that have data or volumes on this disk. It is absent if all of the host's
	// environments depend on the disk.
	Environments []string `json:"environments,omitempty"`
	// ID identifies the file system. All processes on the machine see the same ID until the next boot.
	ID string `json:"id,omitempty"`
	// Contents says what uses the space, the largest first. A host measures it only while the disk is low. It is omitted in the status
	// of an environment, and for callers who may see only some environments.
	Contents []DiskContent `json:"contents,omitempty"`
	// Left lists the folders, without their sizes, that have data of environments which the host no longer runs. Only
	// its first disk has it, and it is omitted like Contents.
	Left []DiskContent `json:"left,omitempty"`
}

// MaxDiskContents limits the length of Disk.Contents.
const MaxDiskContents = 32

// DiskContent is the disk space that one category of files takes up.
type DiskContent struct {
	Kind        ContentKind `json:"kind"`
	Environment string      `json:"environment,omitempty"`
	Path        string      `json:"path,omitempty"` // the folder that holds the files
	Bytes       int64       `json:"bytes"`
	Files       int64       `json:"files"`
	// Partial is true if some files could not be measured, so that Bytes and Files may be too low. For
	// ContentOther, which covers all remaining space, they may be too high instead.
	Partial bool `json:"partial,omitempty"`
}

// ContentKind is a category of the files that take up space on a host's disk.
type ContentKind string

// These are the kinds of files. The first four belong to an environment.
const (
	ContentVolumes   ContentKind = "volumes"   // the volumes and the data folder
	ContentSetAside  ContentKind = "set-aside" // the old volumes that one restore has replaced
	ContentLogs      ContentKind = "logs"
	ContentRevisions ContentKind = "revisions" // the revisions' files, and also downloads and restic's cache
	ContentImages    ContentKind = "images"    // the container runtime's store, including the images and containers of other programs
	ContentStore     ContentKind = "artifact-store"
	ContentPostgres  ContentKind = "postgresql"
	ContentDaemon    ContentKind = "daemon"
	ContentAgent     ContentKind = "agent"
	ContentJournal   ContentKind = "journal"
	ContentPackages  ContentKind = "apt-cache"
	ContentOther     ContentKind = "other" // the rest of the used space
)

// Share returns the fraction of the disk that c uses, from 0 to 1. It counts inodes instead of bytes if only inodes are scarce.
func (d Disk) Share(c DiskContent) float64 {
	if d.LacksOnlyInodes() {
		return float64(c.Files) / float64(d.Inodes)
	}
	return float64(c.Bytes) / float64(d.Size)
}

// LacksOnlyInodes reports whether the disk is running out of inodes although it has enough free space.
func (d Disk) LacksOnlyInodes() bool {
	return d.lowOnInodes() && !Disk{Free: d.Free, Size: d.Size}.Low()
}

// NearlyLow is like Low, with thresholds that are 1.5 times as high. An open alarm is not cleared
// while NearlyLow is true, so that it does not flap at the threshold.
func (d Disk) NearlyLow() bool {
	d.Free, d.FreeInodes = d.Free/3*2, d.FreeInodes/3*2
	return d.Low()
}

// Concerns reports whether an environment depends on the disk.
func (d Disk) Concerns(environment string) bool {
	return len(d.Environments) == 0 || slices.Contains(d.Environments, environment)
}

// Low reports whether the disk is running out of space or inodes. The threshold for free space is a tenth of the disk,
// but at least 1 GiB and at most 10 GiB. For a disk under 4 GiB it is a quarter.
func (d Disk) Low() bool {
	return d.Free < max(min(d.Size/10, 10<<30), min(d.Size/4, 1<<30)) || d.lowOnInodes()
}

func (d Disk) lowOnInodes() bool { return d.FreeInodes < d.Inodes/20 }

// Full reports whether writes to the disk are failing, or are about to fail.
func (d Disk) Full() bool {
	return d.Free < min(d.Size/20, 64<<20) || d.FreeInodes < min(d.Inodes/20, 100)
}

// String describes the free space, for example "the disk of /var/lib/forgeyard-host is full: 0 B of 40 GiB free".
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

// FullestDisk returns the disk that most urgently needs attention, or nil if the list is empty.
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
