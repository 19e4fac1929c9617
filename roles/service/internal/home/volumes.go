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
	Filled  bool   `json:"filled,omitempty"`  // it had files when the host last looked
	Scratch bool   `json:"scratch,omitempty"` // the service has emptied the volume before, and may have done so again just before a crash
	Lost    bool   `json:"lost,omitempty"`
}

// Folder is a volume as the host finds it now. The zero value is a folder that is missing.
type Folder struct {
	Inode   uint64
	Filled  bool
	Changed time.Time // when a file was last added or removed
}

// Survey is one inspection of the volumes.
type Survey struct {
	Look   func(volume string) Folder
	Track  []string // the volumes that are recorded once they have files
	Needed []string // the volumes without which the service must not start
	Used   bool     // a process of the service has run since the last survey
	// UsedUntil is set after a crash of the host or its keeper. It is the latest time at which processes of the service may have run.
	UsedUntil time.Time
}

// emptiedByService reports whether the service itself can have removed the last file of a volume.
func (s Survey) emptiedByService(was Volume, now Folder) bool {
	return now.Inode == was.Inode && (s.Used || was.Scratch || now.Changed.Before(s.UsedUntil))
}

// After returns the record updated with an inspection of the volumes.
// A volume stays marked as lost until Recheck, so that nothing starts while an operator copies files back.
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

// Recheck returns the record at the keeper's start, when a disk may be missing or may be back. The parameter present lists the volumes on the disk, and the
// parameter needed lists those of the instance that the host ran last.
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
