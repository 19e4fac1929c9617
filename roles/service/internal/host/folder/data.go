// This file defines the paths of the files that are used for the home host's record, for backups and for restores.

package folder

import "path/filepath"

// DataName and VolumesName name the two folders that hold a service's files. A backup snapshot contains the same two folders.
const DataName, VolumesName = "data", "volumes"

// Home returns the path of the file that records which host holds the environment's data. The file is kept for as long as the data.
func (f Folder) Home() string { return f.path("home.json") }

// History returns the path of the file that records the backup snapshots from which the volumes are derived.
func (f Folder) History() string { return f.path("history.json") }

// InUse returns the path of a marker file that exists while processes use the volumes. After a crash, its modification time shows roughly when they last ran.
func (f Folder) InUse() string { return f.path("in-use") }

// Swap returns the path of the journal that exists while a restore has replaced the volumes but has not gone live.
func (f Folder) Swap() string { return f.path("swap.json") }

// Restoring returns the folder that holds, for each rollout, the downloaded files that are not in use yet.
func (f Folder) Restoring(rollout ...string) string {
	return f.path("restoring", filepath.Join(rollout...))
}

// SetAside returns the folder that holds, for each restore, the old volumes and the old data folder. The keeper never deletes them.
func (f Folder) SetAside(rollout ...string) string {
	return f.path("set-aside", filepath.Join(rollout...))
}

// Restic returns the folder for restic's cache and temporary files.
func (f Folder) Restic(name ...string) string { return f.path("restic", filepath.Join(name...)) }
