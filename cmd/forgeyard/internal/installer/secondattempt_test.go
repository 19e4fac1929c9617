// This file tests moves whose first restore has not brought the data back.

package installer_test

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/restore"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// failFirstMove restores the final backup on new machines, except for the shop. It returns the folder on the new server.
func (w *memory) failFirstMove() string {
	newDir := filepath.Join(w.t.TempDir(), "fleet")
	w.replaceServers(w.savedApps, w.savedCluster)
	w.broken["shop/live"] = true
	_, err := w.restoreWithData(w.t.Context(), newDir)
	require.ErrorContains(w.t, err, "shop/live")
	w.broken["shop/live"] = false
	return newDir
}

// laterWrites is how many writes the database has in the old server's second final backup.
const laterWrites = 100_000

// moveTwice leaves a failed first restore on the new server, and a second final backup in the repository.
func (w *memory) moveTwice(dir string) (newDir string) {
	require.NoError(w.t, w.takeLastBackup(w.t.Context(), dir))
	final, apps, cluster := w.snapshot, w.savedApps, w.savedCluster
	newDir = w.failFirstMove()
	w.later, w.newerSnapshot, w.savedApps, w.savedCluster = &model.FleetSnapshot{ID: newerID}, final, apps, cluster
	w.backedUp["db/live"] = laterWrites
	return newDir
}

func requireAdvice(t *testing.T, err error, code, advice string) {
	t.Helper()
	var refusal *cluster.Error
	require.ErrorAs(t, err, &refusal)
	require.Equal(t, code, refusal.Code)
	require.Contains(t, refusal.Hint, advice)
}

func TestSecondMoveRestoresTheWritesSinceTheFirst(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		serving, startOver := w.snapshot, restore.Options{Data: true, StartOver: true}
		dir = w.moveTwice(dir)
		refuses := func(o restore.Options, advice string) {
			w.changes = nil
			_, err := w.restoreWith(t.Context(), dir, o)
			requireAdvice(t, err, "FY-FLEET-006", advice)
			require.Empty(t, w.changes)
		}
		refuses(restore.Options{Data: true}, "--start-over")
		refuses(restore.Options{}, "--start-over")
		refuses(restore.Options{Snapshot: newerID}, "--start-over")

		final := w.newerSnapshot
		w.newerSnapshot = serving
		refuses(startOver, "fleet backup --last")
		w.newerSnapshot = final

		w.machines["a"].Version.Round-- // The name leads to the old server.
		refuses(startOver, "point that name at the new machine")
		w.machines["a"].Version.Round++

		outcome, err := w.restoreWith(t.Context(), dir, startOver)
		require.NoError(t, err)
		require.Contains(t, w.said, "db/live loses what it has written on h since")
		require.True(t, outcome.Moved)
		require.GreaterOrEqual(t, w.writes["db/live"], laterWrites)
		w.requireServing("shop/live", "blog/live")
		refuses(startOver, "--dry-run") // The finished fleet is alive.
	})
}

func TestOutdatedRestoreContinuesOnlyByNameAndAdmitsItsLoss(t *testing.T) {
	sample.Long(t)
	withApps(t, func(t *testing.T, w *memory, dir string) {
		outcome, err := w.restoreWith(t.Context(), w.moveTwice(dir), restore.Options{Data: true, Snapshot: "0123abcd"})
		require.NoError(t, err)
		require.False(t, outcome.Moved)
		require.Contains(t, w.said, newerID)
	})
}

func TestAdviceLeadsFromARestoreWithoutDataToTheOldServersRemoval(t *testing.T) {
	sample.Long(t)
	for name, c := range map[string]struct{ failed, byHand bool }{
		"failed, then by hand": {true, true}, "without data, then by hand": {false, true}, "without data, then with it": {false, false},
	} {
		t.Run(name, func(t *testing.T) {
			withApps(t, func(t *testing.T, w *memory, dir string) {
				ctx, newDir := t.Context(), filepath.Join(t.TempDir(), "fleet")
				require.NoError(t, w.takeLastBackup(ctx, dir))
				old := w.machines["a"]
				backUpAndRetire := func(accept bool) error {
					fleet := w.open(newDir).Fleet
					_, err := restore.Arrive(ctx, fleet, accept)
					require.NoError(t, err)
					_, err = installer.Backups{Fleet: fleet}.Take(ctx)
					require.NoError(t, err)
					w.machines[machine.Here], w.successor = old, &fleetbackup.Successor{Folder: w.snapshot}
					defer delete(w.machines, machine.Here)
					return w.retire(dir, true)
				}
				if c.failed {
					newDir = w.failFirstMove()
				} else {
					w.replaceServers(w.savedApps, w.savedCluster)
					outcome, err := w.restore(ctx, newDir, nil)
					require.NoError(t, err)
					require.Contains(t, outcome.Missing, "db/live")
				}
				requireAdvice(t, backUpAndRetire(true), "FY-FLEET-002", "fleet backup")

				if c.byHand {
					for name, app := range w.apps {
						app.live.Action = service.Restore
						w.apps[name], w.writes[name] = app, 1
					}
				} else {
					_, err := w.restoreWithData(ctx, newDir)
					require.NoError(t, err)
				}
				require.NoError(t, backUpAndRetire(false))
			})
		})
	}
}
