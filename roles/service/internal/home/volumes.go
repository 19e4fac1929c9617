// This file decides whether an empty volume has lost its data, or was emptied by the service itself. It cannot
// use a marker file inside the volume, because databases refuse to initialize a folder that is not empty.

package home

import (
	"maps"
	"slices"
	"time"
)

// Volume is what the home host knows about a volume that has contained files.
type Volume struct {
	// Inode is the inode number of the volume's folder. A different number reveals that the volume's disk is not mounted.
	Inode  uint64 `json:"inode"`
	Filled bool   `json:"filled,omitempty"` // whether the volume had files when the host last checked
	// Scratch is true if the service has emptied this volume before. If such a volume is empty after a crash, the service itself may have emptied it.
	Scratch bool `json:"scratch,omitempty"`
	Lost    bool `json:"lost,omitempty"`
}

// Folder describes the current state of a volume's folder on disk. The zero value means that the folder is missing.
type Folder struct {
	Inode   uint64
	Filled  bool
	Changed time.Time // when a file was last added or removed
}

// Survey holds the inputs for one inspection of a service's volumes.
type Survey struct {
	Look   func(volume string) Folder
	Track  []string // Track lists the volumes to mark as non-empty once they contain files, so that a later loss of their data is noticed.
	Needed []string // the volumes without which the service must not start
	Used   bool     // whether a process of the service has run since the volumes were last inspected
	// UsedUntil is set after a crash of the host or its keeper. It is the latest time at which processes of the service may have run.
	UsedUntil time.Time
}

// emptiedByService reports whether a volume that is now empty may have been emptied by the service itself, rather than lost.
func (s Survey) emptiedByService(was Volume, now Folder) bool {
	return now.Inode == was.Inode && (s.Used || was.Scratch || now.Changed.Before(s.UsedUntil))
}

// After returns a copy of r, updated with the volume states from the scan s. A lost volume stays marked as lost
// until Recheck is called. That keeps the service from starting while an operator is still copying files back.
func (r Record) After(s Survey) Record {
	if !r.Here || r.Emptied {
		return r
	}
	known := map[string]Volume{}
	for _, name := range s.Track {
		known[name] = Volume{}
	}
	maps.Copy(known, r.Volumes)
	for name, v := range known {
		switch now := s.Look(name); {
		case now.Filled:
			known[name] = Volume{Inode: now.Inode, Filled: true, Scratch: v.Scratch}
		case v == Volume{}:
			delete(known, name)
		case !v.Filled:
		case s.emptiedByService(v, now):
			known[name] = Volume{Inode: now.Inode, Scratch: true}
		case slices.Contains(s.Needed, name):
			v.Lost, r.Emptied = true, true
			known[name] = v
		}
	}
	if len(known) > 0 {
		r.Volumes = known
	}
	return r
}

// Recheck checks again whether the volumes have lost their data, and returns r with Emptied updated. The keeper calls it at startup, because a disk
// may have disappeared or come back. "present" lists the volumes on the disk, and "needed" lists the volumes of the last instance that the host ran.
func (r Record) Recheck(look func(volume string) Folder, present, needed []string) Record {
	filled := func(name string) bool { return look(name).Filled }
	switch lost := r.LostVolumes(); {
	case lost != nil:
		r.Emptied = len(slices.DeleteFunc(lost, filled)) > 0
	case r.Emptied:
		r.Emptied = !slices.ContainsFunc(present, filled)
	case r.Here && len(needed) > 0 && len(r.Volumes) == 0:
		// Before feature version 7 the record lists no individual volumes, so only the loss of all of them can be detected.
		r.Emptied = len(present) == 0
	}
	return r
}

// LostVolumes returns the sorted names of the volumes that were found missing or empty.
func (r Record) LostVolumes() (names []string) {
	for _, name := range slices.Sorted(maps.Keys(r.Volumes)) {
		if r.Volumes[name].Lost {
			names = append(names, name)
		}
	}
	return names
}
