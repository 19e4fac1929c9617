// This file tests a planned move of the fleet to another server, and how environments are started again after a restore.

package installer_test

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/relocate"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/restore"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func withApps(t *testing.T, test func(t *testing.T, w *memory, dir string)) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.addApps()
		w.backUp(dir)
		test(t, w, dir)
	})
}

func (w *memory) move(dir string) *relocate.Move {
	fleet := w.fleet(dir)
	folder, err := setup.OpenDuringMove(dir)
	require.NoError(w.t, err)
	fleet.Folder = folder
	m, err := relocate.Open(fleet)
	require.NoError(w.t, err)
	m.Repository = func(setup.Recovery) relocate.Repository { return w }
	m.IsThisMachine = func(_ context.Context, host string) bool { return w.machines[host] == w.machines[machine.Here] }
	return m
}

func (w *memory) takeLastBackup(ctx context.Context, dir string) error {
	return w.move(dir).Depart(ctx, w.agree)
}

func (w *memory) resume(ctx context.Context, dir string) error {
	_, err := w.move(dir).Resume(ctx, w.agree)
	return err
}

func (w *memory) retire(dir string, force bool) error {
	_, err := w.move(dir).Retire(w.t.Context(), force, w.agree)
	return err
}

// before returns a context that interrupts a command ahead of the named step.
func (w *memory) before(step operation.Name) context.Context {
	ctx, cancel := context.WithCancel(w.t.Context())
	w.t.Cleanup(cancel)
	return operation.WithTrace(ctx, func(s operation.Step) {
		if s.Name == step {
			cancel()
		}
	})
}

// replaceServers simulates new servers: it empties the machines, and keeps only the newest backup snapshots.
func (w *memory) replaceServers(apps map[string]memoryApp, cluster model.Maintenance) {
	w.lose()
	w.wipe("c", "h")
	w.apps, w.cluster, w.writes = maps.Clone(apps), cluster, map[string]int{}
}

func (w *memory) restoreWithData(ctx context.Context, dir string) (restore.Outcome, error) {
	return w.restoreWith(ctx, dir, restore.Options{Data: true})
}

func (w *memory) requireServing(names ...string) {
	w.t.Helper()
	require.Equal(w.t, fsm.Normal, w.cluster.State)
	for _, name := range names {
		require.True(w.t, envops.IsHealthy(w.describe(name)) && w.apps[name].maintenance == nil, "%s after %v", name, w.changes)
	}
}

func requireOrder(t *testing.T, changes []string, want ...string) {
	t.Helper()
	for _, change := range want {
		i := slices.Index(changes, change)
		require.GreaterOrEqual(t, i, 0, "%q is missing or too early; the order must be %q", change, want)
		changes = changes[i+1:]
	}
}

func TestRepeatingAnInterruptedFinalBackupLosesNoWrite(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		first := true
		changes := w.interruptEverywhere(func() {
			if !first {
				require.NoError(t, w.resume(t.Context(), dir))
				w.requireServing("shop/live", "blog/live")
			}
			first = false
		}, func(ctx context.Context) error { return w.takeLastBackup(ctx, dir) }, func() {
			for _, name := range []string{"shop/live", "blog/live", "db/live"} {
				require.Equal(t, w.writes[name], w.backedUp[name], name)
				require.Equal(t, service.Stop, w.savedApps[name].live.Action)
			}
			require.Equal(t, fsm.ReadOnly, w.savedCluster.State)
			for _, host := range []string{"a", "b", "c"} {
				require.False(t, w.machines[host].Runs(setup.DaemonUnit))
			}
		})
		requireOrder(t, changes, "back up db/live", "snapshot", "close shop/live", "stop shop/live", "stop db/live", "back up db/live", "snapshot", "standby a")
		requireOrder(t, changes, "stop blog/live", "stop cache/live")
		_, err := setup.Open(dir)
		require.ErrorContains(t, err, "has taken its final backup")
	})
}

func TestCancelledServerMoveRestartsOnlyWhatWasRunning(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		_, err := w.RequestRollout(t.Context(), "earlier", "blog/live", service.Stop, service.RolloutRequest{})
		require.NoError(t, err)
		resume := func(ctx context.Context) error {
			if last, _ := setup.ReadLastBackup(dir); last != nil {
				return w.resume(ctx, dir)
			}
			return nil
		}
		changes := w.interruptEverywhere(func() { require.NoError(t, w.takeLastBackup(t.Context(), dir)) }, resume, func() {
			w.requireServing("shop/live", "db/live", "cache/live")
			require.False(t, w.runs("blog/live"))
			w.requireCurrent(dir)
		})
		requireOrder(t, changes, "standby a", "snapshot", "rollback db/live", "rollback shop/live", "open shop/live")
	})
}

func TestServerMoveAbortsBeforeStoppingSitesIfABackupFails(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		w.broken["db/live"] = true
		require.ErrorContains(t, w.takeLastBackup(t.Context(), dir), "db/live: its backup has failed: the bucket does not answer")
		require.Contains(t, w.said, "cache/live has files and no backup, so it starts without them on the new server")
		w.requireServing("shop/live", "blog/live")
		w.requireCurrent(dir)
	})
}

func TestServerMoveWarnsOfCredentialsThatNoBackupContains(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		w.credentials = "Welcome\ncredentials /var/lib/forgeyard-host/secrets\n"
		require.NoError(t, w.takeLastBackup(t.Context(), dir))
		require.Contains(t, w.said, "h has credentials in /var/lib/forgeyard-host/secrets, which no backup contains")
	})
}

func TestApplyRefusesAStaleFleetFolderDuringAServerMove(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		other := copyOf(t, dir)
		require.NoError(t, w.takeLastBackup(t.Context(), dir))
		w.refuses(other, "got from another copy", func() error { return w.apply(t.Context(), other) })
	})
}

func TestOldFleetFolderCannotChangeTheNewServerAfterAMove(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		require.NoError(t, w.takeLastBackup(t.Context(), dir))
		w.replaceServers(w.savedApps, w.savedCluster)
		_, err := w.restoreWithData(t.Context(), filepath.Join(t.TempDir(), "fleet"))
		require.NoError(t, err)
		w.changes = nil
		require.ErrorContains(t, w.takeLastBackup(t.Context(), dir), "was restored or replaced")
		require.ErrorContains(t, w.resume(t.Context(), dir), "was restored or replaced")
		require.Empty(t, w.changes)
	})
}

func TestRepeatingAnInterruptedRestoreOverwritesNoNewerData(t *testing.T) {
	for name, planned := range map[string]bool{"after a move": true, "after a loss": false} {
		t.Run(name, func(t *testing.T) {
			withApps(t, func(t *testing.T, w *memory, dir string) {
				if planned {
					require.NoError(t, w.takeLastBackup(t.Context(), dir))
				} else {
					require.ErrorIs(t, w.takeLastBackup(w.before("record-move"), dir), context.Canceled)
				}
				snapshot, apps, cluster := w.snapshot, w.savedApps, w.savedCluster
				var outcome restore.Outcome
				w.countFrom = "revoke node a" // TestInterruptedRestoreFinishesWhenItIsRepeated covers the earlier steps.
				changes := w.interruptEverywhere(func() {
					w.replaceServers(apps, cluster)
					w.snapshot, w.folder = snapshot, nil
					require.NoError(t, os.RemoveAll(dir))
				}, func(ctx context.Context) (err error) {
					outcome, err = w.restoreWithData(ctx, dir)
					return err
				}, func() {
					w.requireServing("shop/live", "blog/live", "db/live", "cache/live")
					w.requireCurrent(dir)
					require.Equal(t, planned, outcome.Moved)
					require.Empty(t, outcome.Commands)
					require.GreaterOrEqual(t, w.writes["db/live"], w.backedUp["db/live"])
				})
				requireOrder(t, changes, "restore db/live", "restore shop/live")
				if planned {
					requireOrder(t, changes, "back up", "restore db/live", "open shop/live", "snapshot")
				}
				requireOrder(t, changes, "empty cache/live", "restore shop/live")
				require.Contains(t, outcome.Notes, "cache/live had no backup, so its volumes are lost, and it starts on empty ones")
			})
		})
	}
}

func TestFailedDatabaseRestoreBlocksOnlyDependentEnvironments(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		require.NoError(t, w.takeLastBackup(t.Context(), dir))
		w.replaceServers(w.savedApps, w.savedCluster)
		w.broken["db/live"] = true
		dir = filepath.Join(t.TempDir(), "fleet")
		outcome, err := w.restoreWithData(t.Context(), dir)
		require.ErrorContains(t, err, "db/live: the restore rollout did not go live; its final state is reverted: the bucket does not answer; "+
			"shop/live: skipped, because it depends on db/live")
		w.requireServing("blog/live")
		require.NotNil(t, w.apps["shop/live"].maintenance)
		require.Equal(t, []string{
			"forgeyard env restore db/live", "forgeyard env restore shop/live", "forgeyard env maintenance off shop/live", "forgeyard fleet backup",
		}, outcome.Commands)

		t.Log("a month later, the repeated command leaves alone what the operator has done meanwhile")
		w.broken["db/live"], w.writes["db/live"] = false, 1000
		_, err = w.RequestRollout(t.Context(), "later", "blog/live", service.Stop, service.RolloutRequest{})
		require.NoError(t, err)
		_, err = w.restoreWithData(t.Context(), dir)
		require.NoError(t, err)
		w.requireServing("shop/live")
		require.GreaterOrEqual(t, w.writes["db/live"], 1000)
		require.False(t, w.runs("blog/live"))
	})
}

func TestLocalUninstallRequiresACompletedRestoreElsewhere(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		w.machines[machine.Here] = w.machines["a"]
		refusal := func() error { return w.retire(dir, false) }
		require.ErrorContains(t, refusal(), "this machine is still a")
		delete(w.machines, machine.Here)
		require.NoError(t, w.takeLastBackup(t.Context(), dir))
		w.machines[machine.Here] = w.machines["spare"]
		require.ErrorContains(t, refusal(), "nothing was installed on this machine")
		w.machines[machine.Here] = w.machines["a"]
		require.ErrorContains(t, refusal(), "no other server has restored")

		old, newDir := *w.machines["a"], filepath.Join(t.TempDir(), "fleet")
		attempt := func() error {
			delete(w.machines, machine.Here)
			_, err := w.restoreWithData(t.Context(), newDir)
			w.machines[machine.Here], w.successor, w.changes = &old, &fleetbackup.Successor{Folder: w.snapshot}, nil
			return err
		}
		w.replaceServers(w.savedApps, w.savedCluster)
		w.broken["db/live"] = true
		require.ErrorContains(t, attempt(), "not all environments are running again")
		require.ErrorContains(t, refusal(), "the restore had not finished")

		w.broken["db/live"] = false
		require.NoError(t, attempt())
		require.NoError(t, w.retire(dir, false))
		require.Equal(t, []string{"uninstall " + machine.Here}, w.changes)
	})
}

func TestLocalUninstallNeedsForceIfTheBackupsCannotBeRead(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		require.NoError(t, w.takeLastBackup(t.Context(), dir))
		w.machines[machine.Here] = w.machines["a"]
		require.NoError(t, os.Remove(setup.Fleet{Dir: dir}.Backup().RecoveryFile()))

		require.ErrorContains(t, w.retire(dir, false), "the backup repository cannot be read")
		require.NoError(t, w.retire(dir, true))
		require.Contains(t, w.said, "the restore on the new server was not checked")
	})
}

func TestServerMoveRefusesToRestoreOntoMachinesWithOldData(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		require.NoError(t, w.takeLastBackup(t.Context(), dir))
		w.hasData = false
		_, err := w.restoreWithData(t.Context(), filepath.Join(t.TempDir(), "fleet"))
		require.ErrorContains(t, err, "a is the old server of a move")
		w.replaceServers(w.savedApps, w.savedCluster)
		w.writes["db/live"] = 1
		_, err = w.restoreWithData(t.Context(), filepath.Join(t.TempDir(), "fleet"))
		require.ErrorContains(t, err, "h has volumes of an earlier installation")
	})
}

func TestRetryingAFailedRestoreStartsTheStoppedEnvironments(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		require.NoError(t, w.takeLastBackup(t.Context(), dir))
		w.replaceServers(w.savedApps, w.savedCluster)
		w.broken["db/live"] = true
		_, err := w.restoreWithData(t.Context(), filepath.Join(t.TempDir(), "fleet"))
		require.Error(t, err)
		_, err = w.RequestFleetBackup(t.Context(), model.FleetBackupRequest{})
		require.NoError(t, err)

		w.replaceServers(w.savedApps, w.savedCluster)
		w.broken["db/live"] = false
		outcome, err := w.restoreWithData(t.Context(), filepath.Join(t.TempDir(), "fleet"))
		require.NoError(t, err)
		require.False(t, outcome.Moved, "the blog has written since its last backup")
		w.requireServing("shop/live", "blog/live")
	})
}

func TestCancellingAServerMoveNeedsOnlyAMajorityOfTheDaemons(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		require.NoError(t, w.takeLastBackup(t.Context(), dir))
		delete(w.machines, "c")
		require.NoError(t, w.resume(t.Context(), dir))
		w.requireServing("shop/live", "blog/live")
	})
}

func TestMoveEndsOnlyTheMaintenanceThatItHasBegun(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		require.ErrorIs(t, w.takeLastBackup(w.before("refuse-changes"), dir), context.Canceled)
		w.apps["shop/live"].maintenance.Since = time.Now().Add(time.Hour) // A person has begun another one with the same reason.
		require.NoError(t, w.resume(t.Context(), dir))
		w.requireServing("blog/live")
		require.NotNil(t, w.apps["shop/live"].maintenance)
	})
}

func TestMoveNamesThePostgreSQLBeforeItAndTheConsoleAfterIt(t *testing.T) {
	withApps(t, func(t *testing.T, w *memory, dir string) {
		text, err := os.ReadFile(setup.Fleet{Dir: dir}.Backup().RecoveryFile())
		require.NoError(t, err)
		require.Contains(t, string(text), "PostgreSQL 17")
		w.refuses(dir, "PostgreSQL 17", func() error {
			return w.move(dir).Depart(t.Context(), func(lines []string) error { return fmt.Errorf("%w: %s", errDeclined, lines) })
		})

		edit(t, dir, "settings.ron", "\n    log: ", "\n    console: (name: \"console.localhost\"),\n    log: ")
		require.NoError(t, w.takeLastBackup(t.Context(), dir))
		w.replaceServers(w.savedApps, w.savedCluster)
		outcome, err := w.restoreWithData(t.Context(), filepath.Join(t.TempDir(), "fleet"))
		require.NoError(t, err)
		require.Equal(t, []string{"blog.example.org", "shop.example.org", "console.localhost"}, outcome.Domains)
	})
}
