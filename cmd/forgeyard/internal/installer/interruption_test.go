// This file interrupts every operation ahead of each of its steps, and repeats it.

package installer_test

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/restore"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// scenario prepares a fleet. It returns a command, and the check of that command's result.
type scenario func(w *memory, dir string) (command func(context.Context) error, check func())

func TestEveryOperationFinishesAfterAnInterruptionAtAnyStep(t *testing.T) {
	sample.Long(t)
	for name, prepare := range map[string]scenario{
		"apply": applying, "add": adding, "upgrade": upgrading, "renew": renewing, "remove": removing, "reboot": rebooting,
		"last backup": departing, "resume": resuming, "retire": retiring, "restore": restoring, "start over": startingOver,
	} {
		for n, finished := 1, false; !finished; n++ {
			finished = true
			t.Run(fmt.Sprint(name, "/", n), func(t *testing.T) {
				withFleet(t, func(t *testing.T, w *memory, dir string) {
					command, check := prepare(w, dir)
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					steps := 0
					err := command(operation.WithTrace(ctx, func(s operation.Step) {
						if steps++; steps == n {
							t.Log("interrupted before", s)
							cancel()
						}
					}))
					require.Positive(t, steps)
					if finished = steps < n; !finished {
						require.ErrorIs(t, err, context.Canceled)
						err = command(t.Context())
					}
					require.NoError(t, err)
					check()
				})
			})
		}
	}
}

func applying(w *memory, dir string) (func(context.Context) error, func()) {
	edit(w.t, dir, "settings.ron", "//", "// changed")
	return func(ctx context.Context) error { return w.apply(ctx, dir) }, func() { w.requireCurrent(dir) }
}

func adding(w *memory, dir string) (func(context.Context) error, func()) {
	add := func(ctx context.Context) error {
		_, err := w.open(dir).ApplyAll(ctx, setup.Fleet{DeployHosts: []string{"spare"}})
		return err
	}
	return add, func() { require.True(w.t, w.machines["spare"].Runs(setup.KeeperUnit)) }
}

func upgrading(w *memory, dir string) (func(context.Context) error, func()) {
	hosts, image := w.open(dir).Fleet.Folder.Machines(), []byte("new")
	return func(ctx context.Context) error { return w.open(dir).Upgrade(ctx, hosts, image) }, func() {
		for _, host := range hosts {
			require.Equal(w.t, setup.Digest(image), w.machines[host].Image, host)
		}
	}
}

func renewing(w *memory, dir string) (func(context.Context) error, func()) {
	const path = "/etc/forgeyard-host/host.crt"
	old := w.machines["h"].Files[path]
	return func(ctx context.Context) error { return w.open(dir).Renew(ctx, []string{"h"}, true) }, func() {
		require.NotEqual(w.t, old, w.machines["h"].Files[path])
		w.requireCurrent(dir)
	}
}

func removing(w *memory, dir string) (func(context.Context) error, func()) {
	return func(ctx context.Context) error { return w.open(dir).Remove(ctx, "h", false) }, func() {
		require.True(w.t, w.revoked["host h"])
		require.NotContains(w.t, w.open(dir).Fleet.Folder.Machines(), "h")
	}
}

func rebooting(w *memory, dir string) (func(context.Context) error, func()) {
	return func(ctx context.Context) error { _, err := w.rebootAll(ctx, dir); return err }, func() {
		require.Equal(w.t, []int{1, 1, 1, 1}, w.rebootCounts())
	}
}

func departing(w *memory, dir string) (func(context.Context) error, func()) {
	w.addApps()
	w.backUp(dir)
	return func(ctx context.Context) error { return w.takeLastBackup(ctx, dir) }, func() {
		require.Equal(w.t, w.writes["db/live"], w.backedUp["db/live"])
		require.Equal(w.t, fsm.ReadOnly, w.savedCluster.State)
		require.True(w.t, w.machines["c"].Standby)
	}
}

func departed(w *memory, dir string) {
	depart, _ := departing(w, dir)
	require.NoError(w.t, depart(w.t.Context()))
}

func resuming(w *memory, dir string) (func(context.Context) error, func()) {
	departed(w, dir)
	return func(ctx context.Context) error { return w.resume(ctx, dir) }, func() { w.requireServing("shop/live", "blog/live") }
}

func retiring(w *memory, dir string) (func(context.Context) error, func()) {
	old := w.machines["a"]
	restoreAll, _ := restoring(w, dir)
	require.NoError(w.t, restoreAll(w.t.Context()))
	w.machines[machine.Here], w.successor = old, &fleetbackup.Successor{Folder: w.snapshot}
	return func(ctx context.Context) error { _, err := w.move(dir).Retire(ctx, false, w.agree); return err }, func() {
		require.Contains(w.t, w.changes, "uninstall "+machine.Here)
	}
}

func restoring(w *memory, dir string) (func(context.Context) error, func()) {
	departed(w, dir)
	w.replaceServers(w.savedApps, w.savedCluster)
	return restoringInto(w, filepath.Join(w.t.TempDir(), "fleet"), restore.Options{Data: true})
}

func startingOver(w *memory, dir string) (func(context.Context) error, func()) {
	w.addApps()
	w.backUp(dir)
	return restoringInto(w, w.moveTwice(dir), restore.Options{Data: true, StartOver: true})
}

func restoringInto(w *memory, dir string, o restore.Options) (func(context.Context) error, func()) {
	written := w.backedUp["db/live"]
	return func(ctx context.Context) error { _, err := w.restoreWith(ctx, dir, o); return err }, func() {
		w.requireServing("shop/live", "blog/live")
		require.GreaterOrEqual(w.t, w.writes["db/live"], written)
		require.NoFileExists(w.t, filepath.Join(dir, "restore.json"))
		require.NoFileExists(w.t, filepath.Join(dir, "last-backup.json"))
	}
}
