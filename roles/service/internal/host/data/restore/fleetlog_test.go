// This file tests which snapshot names the database of a moment.

package restore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

func TestMomentHasTheDatabaseOfTheBackupBeforeIt(t *testing.T) {
	own := restorepoint.Origin{Fleet: "ours", Generation: 1}
	hour := func(n int) time.Time { return time.Unix(3600*int64(n), 0) }
	snapshots := []restic.Snapshot{
		{ID: "renamed", Time: hour(8), Origin: own, Database: "1:62"},
		{ID: "container", Time: hour(2), Origin: own},
		{ID: "moved", Time: hour(4), Origin: own, Database: "1:61"},
		{ID: "discarded", Time: hour(5), Origin: own, DiscardedBy: "a restore"},
		{ID: "rehearsal", Time: hour(6), Origin: restorepoint.Origin{Fleet: "ours", Generation: 2}, Database: "2:63"},
	}
	for at, id := range map[int]string{1: "moved", 3: "moved", 4: "moved", 7: "moved", 9: "renamed"} {
		require.Equal(t, id, snapshotNear(snapshots, own, hour(at)).ID, at)
	}
	require.Zero(t, snapshotNear(snapshots[1:2], own, hour(3)))
}
