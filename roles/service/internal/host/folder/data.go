// This file defines the paths that belong to the home, to backups and to restores.

package folder

import "path/filepath"

// DataName and VolumesName name the two folders that hold a service's files. A snapshot has the same two.
const DataName, VolumesName = "data", "volumes"

// Home records which host holds the environment's data. It stays for as long as the data does.
func (f Folder) Home() string { return f.path("home.json") }

// History records from which snapshots the volumes descend.
func (f Folder) History() string { return f.path("history.json") }

// InUse exists while processes use the volumes. After a crash, its time says roughly when they were last seen.
func (f Folder) InUse() string { return f.path("in-use") }

// Swap exists while a restore has replaced the volumes and has not gone live.
func (f Folder) Swap() string { return f.path("swap.json") }

// Restoring holds, for each rollout, the files that it has fetched and that do not serve.
func (f Folder) Restoring(rollout ...string) string {
	return f.path("restoring", filepath.Join(rollout...))
}

// SetAside holds, for each restore, the volumes and the data folder that it has replaced. The keeper never deletes them.
func (f Folder) SetAside(rollout ...string) string {
	return f.path("set-aside", filepath.Join(rollout...))
}

// Restic holds restic's cache and temporary files.
func (f Folder) Restic(name ...string) string { return f.path("restic", filepath.Join(name...)) }
