// This file copies volumes in two passes, to keep downtime short. The service is stopped only for the
// second pass, which copies the files that changed during the first.

package backup

import (
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
)

// writebackTime is longer than Linux keeps a dirty page in memory. That matters for mmap, where only the first write to such a page updates the file's times.
const writebackTime = 2 * time.Minute

// finalCopy returns the settings for the second pass of a two-pass backup. The parameter "first" is the backup
// that the first pass made. It is zero if the host has rebooted since, and in that case all files are read again.
func finalCopy(f folder.Folder, c restic.Contents, first restic.Snapshot) restic.Contents {
	c.Partial, c.Urgent, c.Parent, c.Reread = false, true, first.ID, first.ID == ""
	for _, path := range c.Paths {
		c.Reread = c.Reread || volumes.MarkRecent(filepath.Join(string(f), path), first.Time.Add(-writebackTime)) != nil
	}
	return c
}
