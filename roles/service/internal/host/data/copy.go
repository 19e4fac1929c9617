// This file copies volumes in two passes, to keep downtime short. The service is stopped only for the
// second pass, which copies the files that changed during the first.

package data

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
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

// presentPaths returns those of allPaths that exist. A download or a folder that was set aside may lack some.
func presentPaths(f folder.Folder) []string {
	return slices.DeleteFunc(allPaths(f), func(path string) bool {
		_, err := os.Lstat(filepath.Join(string(f), path))
		return err != nil
	})
}

// finalCopy returns the settings for the second pass of a two-pass backup. The parameter "first" is the backup
// that the first pass made. It is zero if the host has rebooted since, and in that case all files are read again.
func finalCopy(f folder.Folder, c restic.Contents, first restic.Snapshot) restic.Contents {
	c.Partial, c.Urgent, c.Parent, c.Reread = false, true, first.ID, first.ID == ""
	for _, path := range c.Paths {
		c.Reread = c.Reread || volumes.MarkRecent(filepath.Join(string(f), path), first.Time.Add(-writebackTime)) != nil
	}
	return c
}

// describe returns a snapshot as the API shows it.
func describe(s restic.Snapshot) model.Snapshot {
	return model.Snapshot{
		ID: s.ShortID(), Time: s.Time, Dump: s.Dump, Version: s.Version, Bytes: s.Bytes, DiscardedBy: s.DiscardedBy,
		Database: s.Database,
	}
}

// describeNewest describes as many snapshots as a backup's result may list, and counts the others.
func describeNewest(all []restic.Snapshot) (listed []model.Snapshot, older int) {
	all = slices.DeleteFunc(all, func(s restic.Snapshot) bool { return s.Unsound })
	for _, s := range all[:min(len(all), wire.MaxSnapshots)] {
		listed = append(listed, describe(s))
	}
	return listed, len(all) - len(listed)
}
