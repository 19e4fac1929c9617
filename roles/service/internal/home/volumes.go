// This file distinguishes a volume that was lost from one that the service itself has emptied. A marker in the volume
// cannot do that, because databases refuse to initialize a folder that is not empty.

package home

import (
	"maps"
	"slices"
	"time"
)

// Volume is what the home host knows about a volume that has contained files.
type Volume struct {
	Inode   uint64 `json:"inode"`             // the inode of its folder, which differs if the disk is not mounted
	Filled  bool   `json:"filled,omitempty"`  // whether the volume had files when the host last checked
	Scratch bool   `json:"scratch,omitempty"` // the service has emptied the volume before, and may have done so again just before a crash
	Lost    bool   `json:"lost,omitempty"`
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
	Track  []string // the volumes to record as soon as they contain files
	Needed []string // the volumes without which the service must not start
	Used   bool     // whether a process of the service has run since the volumes were last inspected
	// UsedUntil is set after a crash of the host or its keeper. It is the latest time at which processes of the service may have run.
	UsedUntil time.Time
}

// emptiedByService reports whether the service itself can have removed the last file of a volume.
func (s Survey) emptiedByService(was Volume, now Folder) bool {
	return now.Inode == was.Inode && (s.Used || was.Scratch || now.Changed.Before(s.UsedUntil))
}

// After returns r, updated with the state of the volumes that s finds. A lost volume stays marked as
// lost until Recheck, so that the service does not start while an operator is copying files back.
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

// Recheck returns r with Emptied brought up to date. It is called when the keeper starts, because a disk may have gone missing
// or come back. `present` lists the volumes on the disk, and `needed` lists the volumes of the instance that the host ran last.
func (r Record) Recheck(look func(volume string) Folder, present, needed []string) Record {
	filled := func(name string) bool { return look(name).Filled }
	switch lost := r.LostVolumes(); {
	case lost != nil:
		r.Emptied = len(slices.DeleteFunc(lost, filled)) > 0
	case r.Emptied:
		r.Emptied = !slices.ContainsFunc(present, filled)
	case r.Here && len(needed) > 0 && len(r.Volumes) == 0: // before feature version 7, only the loss of all volumes can be detected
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
