// This file copies volumes in two passes, so that a service is stopped only for what has changed during the first one.

package data

import (
	"path"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// writebackTime is longer than Linux keeps a dirty page in memory. That matters for mmap, where only the first write to such a page updates the file's times.
const writebackTime = 2 * time.Minute

// volumePaths returns the folders of volumes, relative to the environment's folder.
func volumePaths(names []string) (paths []string) {
	for _, name := range names {
		paths = append(paths, path.Join(folder.VolumesName, name))
	}
	return paths
}

// allPaths returns the paths of the data folder and of every volume on disk. That includes volumes
// that the live revision does not use, because a rollback may need them.
func allPaths(f folder.Folder) []string {
	return append(volumePaths(volumes.Names(f)), folder.DataName)
}

// finalCopy returns what to back up in the second pass of a two-pass backup. The parameter "first" is
// the first pass's snapshot, or zero if it was forgotten in a reboot.
func finalCopy(f folder.Folder, c restic.Contents, first restic.Snapshot) restic.Contents {
	c.Partial, c.Urgent, c.Parent, c.Reread = false, true, first.ID, first.ID == ""
	for _, path := range c.Paths {
		c.Reread = c.Reread || volumes.MarkRecent(filepath.Join(string(f), path), first.Time.Add(-writebackTime)) != nil
	}
	return c
}

// describe returns a snapshot as the API shows it.
func describe(s restic.Snapshot) model.Snapshot {
	return model.Snapshot{ID: s.ShortID(), Time: s.Time, Dump: s.Dump, Version: s.Version, Bytes: s.Bytes}
}
