// This file keeps backups and restores from filling the disk of the live services.

package workspace

import (
	"context"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// SpareSpace is the disk space, in bytes, that a download must leave to the live services.
	SpareSpace = 64 << 20
	// WatchSpaceEvery is how often the free space is measured during a download.
	WatchSpaceEvery = 200 * time.Millisecond
	// copySpare is the disk space, in bytes, that a dump or a copy of a database leaves to the live services.
	copySpare = 256 << 20
)

// SpareOf returns how much of the free disk space a backup must not use. On a disk that is nearly full, that is half,
// so that a small database is still backed up.
func SpareOf(free int64) int64 { return min(copySpare, free/2) }

// LoadSpare returns the disk space that the load of a dump must leave to the live services.
func (w Workspace) LoadSpare() int64 {
	free, err := w.Machine.DiskFree(string(w.Folder))
	if err != nil {
		return SpareSpace
	}
	return max(SpareSpace, SpareOf(free))
}

// WatchSpace cancels a download before it fills the disk that running services use. The check before it knows
// only a lower bound of the size.
func (w Workspace) WatchSpace(ctx context.Context, cancel context.CancelCauseFunc) {
	for backoff.Sleep(ctx, WatchSpaceEvery) == nil {
		if free, err := w.Machine.DiskFree(string(w.Folder)); err == nil && free < SpareSpace {
			cancel(fmt.Errorf("the snapshot does not fit on the disk of %s; free some space, or choose another host",
				w.Folder))
		}
	}
}
