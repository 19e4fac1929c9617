// This file defines the paths of the files that are used for the home host's record, for backups and for restores.

package folder

import "path/filepath"

// DataName and VolumesName name the two folders that hold a service's files. A backup snapshot contains the same two folders.
const DataName, VolumesName = "data", "volumes"

// Home returns the path of the file that records which host holds the environment's data. The file is kept for as long as the data.
func (f Folder) Home() string { return f.path("home.json") }

// History returns the path of the file that records which backups the volumes' current data descends from.
func (f Folder) History() string { return f.path("history.json") }

// InUse returns the path of a marker file that exists while processes use the volumes. After a crash, its modification time shows roughly when they last ran.
func (f Folder) InUse() string { return f.path("in-use") }

// Disposable returns the path of a marker file that exists if the volumes were created for a disposable copy.
func (f Folder) Disposable() string { return f.path("disposable") }

// Seeds returns the folder in which the database of a preview holds on to the seed.
func (f Folder) Seeds(name ...string) string { return f.path("seeds", filepath.Join(name...)) }

// Neighbours returns a pattern for the folders of the project's environments.
func (f Folder) Neighbours() Folder { return Folder(f.path("..", "*")) }

// Scrubbed returns the file that lists the columns which a script has met. It outlasts the environment.
func (f Folder) Scrubbed(script string) string { return f.path("..", "..", "..", "scrubbed", script) }

// Swap returns the path of swap.json. That file records that a restore has replaced the volumes, but that its rollout has not gone live yet.
func (f Folder) Swap() string { return f.path("swap.json") }

// Restoring returns the folder into which restores download their files before putting them in place.
// If a rollout is given, it returns that rollout's subfolder.
func (f Folder) Restoring(rollout ...string) string {
	return f.path("restoring", filepath.Join(rollout...))
}

// SetAside returns the folder that holds, for each restore, the old volumes and the old data folder.
func (f Folder) SetAside(rollout ...string) string {
	return f.path("set-aside", filepath.Join(rollout...))
}

// SavedAside returns the folder that has a file for each part of SetAside that has been backed up.
func (f Folder) SavedAside(rollout ...string) string {
	return f.path("restic", "saved", filepath.Join(rollout...))
}

// Restic returns the folder for restic's cache and temporary files.
func (f Folder) Restic(name ...string) string { return f.path("restic", filepath.Join(name...)) }

// Log returns the file that names the history of a PostgreSQL's log, and has its key.
func (f Folder) Log() string { return f.Restic("log.json") }

// Relations returns the file that names the tables of that log.
func (f Folder) Relations() string { return f.Restic("relations.json") }

// BaseName is the folder, relative to a Folder, in which a base of that log has its key.
const BaseName = "restic/log"

// Fingerprint returns the file with a digest of the files that the last backup has stored.
func (f Folder) Fingerprint() string { return f.Restic("fingerprint") }

// Databases returns the file that lists the SQLite databases that have been sound, as a sqlite.List.
func (f Folder) Databases() string { return f.Restic("databases") }

// Copies returns the folder that holds the copies of SQLite databases while a backup runs.
func (f Folder) Copies() string { return f.Restic("sqlite", "copies") }

const scratchName = "drill-scratch"

// ScratchRoot returns the folder that holds all files of a drill, and nothing else.
func (f Folder) ScratchRoot() string { return f.path(scratchName) }

// Scratch returns the folder that stands in for f during a drill. It has the same Environment.
func (f Folder) Scratch() Folder { return Folder(f.path(scratchName, f.Environment())) }

// Live returns the folder for which a scratch folder stands in, and any other folder itself.
func (f Folder) Live() Folder {
	if f.IsScratch() {
		return Folder(f.path("..", "..", ".."))
	}
	return f
}

// IsScratch reports whether f is a drill's folder. What runs there gets a low priority and, except for restic, no network.
func (f Folder) IsScratch() bool {
	return filepath.Base(filepath.Dir(filepath.Dir(string(f)))) == scratchName
}
