// These tests run whole commands on an in-memory fleet. They cover interrupted commands, refused ones, and two copies of the fleet's folder.

package installer_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/restore"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/units"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// withFleet installs a fleet in virtual time.
func withFleet(t *testing.T, test func(t *testing.T, w *memory, dir string)) {
	if _, err := os.Stat("/dev/shm"); err == nil { // Prefer a memory file system, because a fleet's folder has a hundred files and each is synced.
		t.Setenv("TMPDIR", "/dev/shm")
	}
	synctest.Test(t, func(t *testing.T) {
		w, dir := newMemory(t)
		require.NoError(t, w.apply(t.Context(), dir))
		test(t, w, dir)
	})
}

func (w *memory) apply(ctx context.Context, dir string) error {
	_, err := w.open(dir).ApplyAll(ctx, setup.Fleet{})
	return err
}

func (w *memory) backUp(dir string) {
	in := w.open(dir)
	r, err := in.Fleet.Folder.Backup().NewRecovery()
	require.NoError(w.t, err)
	r.Address = "s3:https://s3.example.org/fleet"
	w.recovery = r.WithPassword("the fleet's")
	_, err = installer.Backups{Fleet: in.Fleet}.SetUp(w.t.Context(), w.recovery, false)
	require.NoError(w.t, err)
}

// lose simulates a disaster: it wipes the database and the daemons a and b, and stops the daemon c.
func (w *memory) lose() {
	w.wipe("a", "b")
	clear(w.machines["c"].Units)
	clear(w.members)
	w.hasData = false
}

func (w *memory) newRestore(dir string, o restore.Options) *restore.Restore {
	o.Recovery, o.OtherPassword, o.Database = w.recovery, "an application's", setup.Database{Admin: "postgres://db"}
	r, err := restore.New(w.fleet(dir), w, w, o)
	require.NoError(w.t, err)
	return r
}

func (w *memory) restoreWith(ctx context.Context, dir string, o restore.Options) (outcome restore.Outcome, err error) {
	r := w.newRestore(dir, o)
	defer r.Close()
	err = r.Run(ctx, func(s restore.Summary) error { return w.agree(s.Notes) }, func(done restore.Outcome) error { outcome = done; return nil })
	return outcome, err
}

func (w *memory) restore(ctx context.Context, dir string, replace map[string]string) (restore.Outcome, error) {
	return w.restoreWith(ctx, dir, restore.Options{Replace: replace})
}

func (w *memory) agree(consequences []string) error {
	w.said += strings.Join(consequences, "\n") + "\n"
	return nil
}

func (w *memory) requireCurrent(dir string) {
	in := w.open(dir)
	p, err := in.Plan(w.t.Context(), in.Fleet.Folder.Machines())
	require.NoError(w.t, err)
	require.Empty(w.t, p.Problems)
	for _, h := range p.Hosts {
		require.True(w.t, h.Current(), "%s: %v %v %v after %v", h.Host, h.Changes, h.Start, h.Restart, w.changes)
	}
}

// interruptEverywhere tests that a command can be interrupted after any change that it makes. For each change it calls prepare,
// interrupts the command there, reruns the command and checks the result. It returns the changes of an uninterrupted run.
func (w *memory) interruptEverywhere(prepare func(), command func(context.Context) error, check func()) []string {
	for n := 1; ; n++ {
		prepare()
		ctx, cancel := context.WithCancel(w.t.Context())
		w.changes, w.interruptAt, w.interrupt = nil, n, cancel
		err := command(ctx)
		interrupted := ctx.Err() != nil
		cancel()
		if w.interruptAt = 0; interrupted {
			require.Error(w.t, err)
			err = command(w.t.Context())
		}
		require.NoError(w.t, err, "interrupted after change %d of %v", n, w.changes)
		if check(); !interrupted {
			return w.changes
		}
	}
}

// refuses asserts that a command fails without changing the fleet or any file next to its folder.
func (w *memory) refuses(dir, want string, command func() error) {
	w.t.Helper()
	files := func() setup.Digests {
		digests := setup.Digests{}
		require.NoError(w.t, filepath.WalkDir(filepath.Dir(dir), func(path string, _ fs.DirEntry, err error) error {
			content, _ := os.ReadFile(path) // Reading a directory yields no content.
			digests[path] = setup.Digest(content)
			return err
		}))
		return digests
	}
	w.open(dir)
	before := files()
	w.changes = nil
	require.ErrorContains(w.t, command(), want)
	require.Empty(w.t, w.changes)
	require.Equal(w.t, before, files())
}

func edit(t *testing.T, dir, file, old, replacement string) {
	text, err := os.ReadFile(filepath.Join(dir, file))
	require.NoError(t, err)
	require.Contains(t, string(text), old)
	require.NoError(t, os.WriteFile(filepath.Join(dir, file), []byte(strings.Replace(string(text), old, replacement, 1)), 0o600))
}

func copyOf(t *testing.T, dir string) string {
	copied := filepath.Join(t.TempDir(), "fleet")
	out, err := exec.Command("cp", "-a", dir, copied).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return copied
}

func TestInterruptedApplyFinishesWhenItIsRepeated(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		apply, check := func(ctx context.Context) error { return w.apply(ctx, dir) }, func() { w.requireCurrent(dir) }
		changes := w.interruptEverywhere(func() { w.wipe("a", "b", "c", "h"); clear(w.members) }, apply, check)
		require.Equal(t, []string{"tickets", "install a", "install b", "install c", "install h"}, changes[4:])

		changes = w.interruptEverywhere(func() { edit(t, dir, "settings.ron", "//", "// changed") }, apply, check)
		require.Equal(t, []string{"install b", "restart b", "install c", "restart c", "install a", "restart a"}, changes[4:], "the leader is last")
	})
}

func TestInterruptedRestoreFinishesWhenItIsRepeated(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.backUp(dir)
		delete(w.machines, "h")
		var outcome restore.Outcome
		changes := w.interruptEverywhere(func() {
			w.lose()
			w.wipe("spare")
			w.labels = map[string][]string{"h": {"env=production"}}
			clear(w.revoked)
			require.NoError(t, os.RemoveAll(dir))
		}, func(ctx context.Context) (err error) {
			outcome, err = w.restore(ctx, dir, map[string]string{"h": "spare"})
			return err
		}, func() {
			w.requireCurrent(dir)
			require.True(t, outcome.Finished)
			require.Equal(t, []string{"forgeyard env restore shop/production --to spare"}, outcome.Commands)
			require.Equal(t, map[string][]string{"spare": {"env=production"}}, w.labels)
			require.Equal(t, []string{"agent a", "host h", "node a", "node b", "node c"}, slices.Sorted(maps.Keys(w.revoked)))
			require.NoFileExists(t, filepath.Join(dir, "restore.json"))
		})
		require.Subset(t, changes, []string{"load", "store a", "setaside c", "install a", "install spare", "label spare", "back up"})
	})
}

func TestRefusedCommandsChangeNothing(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.backUp(dir)
		ctx, in := t.Context(), w.open(dir)
		attempt := func() error { _, err := w.restore(ctx, dir, nil); return err }
		w.refuses(dir, "no route", func() error { _, err := in.ApplyAll(ctx, setup.Fleet{Agents: []string{"typo"}}); return err })
		w.refuses(dir, "is not h of cluster", func() error { return in.Move(ctx, map[string]string{"h": "spare"}) })
		w.refuses(dir, "lists both", func() error { return in.Move(ctx, map[string]string{"h": "b"}) })
		w.refuses(dir, "no machine", func() error { return in.Remove(ctx, "typo", false) })
		w.refuses(dir, "does not support feature version", func() error {
			return in.Upgrade(ctx, in.Fleet.Folder.Hosts, []byte(`{"latest_feature": 11}`))
		})
		w.refuses(dir, "the fleet is alive", attempt)
		w.refuses(dir, "does not load into PostgreSQL 16", func() error { // A successful restore drill must not change anything either.
			r := w.newRestore(dir, restore.Options{})
			defer r.Close()
			p, err := r.Drill(ctx)
			require.NoError(t, err)
			return errors.New(fmt.Sprint(p.Notes))
		})

		time.Sleep(3 * 365 * 24 * time.Hour) // Advance virtual time until the certificates are due for renewal.
		w.wipe("b")
		w.refuses(dir, "has lost its data", func() error { return w.apply(ctx, dir) })
		w.lose()
		w.hasData = true
		w.refuses(dir, "is not empty", attempt)
		delete(w.machines, "a")
		w.refuses(dir, "no route", attempt)
	})
}

func TestOutdatedCopyOfTheFleetFolderIsRefused(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		ctx, other := t.Context(), copyOf(t, dir)
		require.NoError(t, w.apply(ctx, other))
		edit(t, dir, "settings.ron", "720h", "8760h")
		require.NoError(t, w.apply(ctx, dir), "an apply without a change outdates no copy")

		stale := w.open(other)
		for _, host := range stale.Fleet.Folder.Hosts[1:] { // Stop the other daemons, so that there is neither a quorum nor a backup.
			clear(w.machines[host].Units)
		}
		for _, command := range []func() error{
			func() error { return w.apply(ctx, other) },
			func() error { return stale.Apply(ctx, []string{"h"}) },
			func() error { _, err := stale.ApplyAll(ctx, setup.Fleet{Agents: []string{"spare"}}); return err },
			func() error { return stale.Upgrade(ctx, stale.Fleet.Folder.Hosts, []byte("new")) },
			func() error { return stale.Renew(ctx, []string{"h"}, true) },
			func() error { _, err := stale.RotateSecretKey(ctx); return err },
			func() error { return stale.Remove(ctx, "h", true) },
			func() error { return stale.RemoveAll(ctx) },
			func() error { return installer.Backups{Fleet: stale.Fleet}.CheckFolder(ctx) },
		} {
			w.refuses(other, "got from another copy", command)
		}

		stale.Fleet.UseThisFolder = true
		require.NoError(t, stale.Apply(ctx, stale.Fleet.Folder.Hosts))
		w.requireCurrent(other) // The once outdated folder now counts as the current one, although host "h" still has the other copy's version recorded.
		w.refuses(dir, "got from another copy", func() error { return w.apply(ctx, dir) })
	})
}

func TestRestoreInvalidatesOlderFleetFolders(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		w.backUp(dir)
		w.lose()
		w.wipe("h")
		w.machines["h"].volumes = "files shop/production\n"
		outcome, err := w.restore(t.Context(), filepath.Join(t.TempDir(), "new"), nil)
		require.NoError(t, err)
		require.Empty(t, outcome.Commands, "the home's disk has survived")
		stale := w.open(dir)
		stale.Fleet.UseThisFolder = true
		w.refuses(dir, "was restored or replaced", func() error { return stale.Apply(t.Context(), []string{"h"}) })
	})
}

func TestMachineKeepsItsIdentityAfterAnAddressChange(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		node, key, moves := w.machines["a"].Node, w.machines["h"].Files["/etc/forgeyard-host/host.key"], map[string]string{"a": "10.0.0.14", "h": "10.0.0.34"}
		for from, to := range moves {
			w.machines[to] = w.machines[from]
			delete(w.machines, from)
		}
		for range 2 {
			require.NoError(t, w.open(dir).Move(t.Context(), moves))
			w.requireCurrent(dir)
		}
		require.Equal(t, node, w.machines["10.0.0.14"].Node)
		require.Equal(t, key, w.machines["10.0.0.34"].Files["/etc/forgeyard-host/host.key"])

		w.wipe("h")
		_, err := w.open(dir).ApplyAll(t.Context(), setup.Fleet{DeployHosts: []string{"h"}})
		require.NoError(t, err)
		require.Equal(t, "h-2", w.machines["h"].name(), "a new machine at the old address must not become the home")
	})
}

func TestInterruptedRestartReportsWhichAgentIsStillDrained(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		w.changes, w.interruptAt, w.interrupt = nil, 1, cancel
		w.undrainErr = errNoRoute
		var notes []string
		in := w.open(dir)
		in.Fleet.Note = func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }

		require.ErrorIs(t, units.Control{Fleet: in.Fleet}.Restart(ctx, "a", setup.Agent), context.Canceled)
		require.Equal(t, []string{"drain a"}, w.changes)
		require.Contains(t, notes, "a: the agent may still be drained; to let it take jobs again: forgeyard agents undrain a")
	})
}

func TestMachineThatMissedACARotationGetsANewCertificate(t *testing.T) {
	withFleet(t, func(t *testing.T, w *memory, dir string) {
		for name, command := range map[string]func(apply.Command) error{
			"renew": func(in apply.Command) error { return in.Renew(t.Context(), []string{"h"}, false) },
			"apply": func(in apply.Command) error { return in.Apply(t.Context(), []string{"h"}) },
		} {
			rotation, err := pki.StartRotation(filepath.Join(dir, "pki"), pki.Validity{})
			require.NoError(t, err)
			require.NoError(t, errors.Join(rotation.Switch(), rotation.Finish()))
			in := w.open(dir)
			require.NoError(t, command(in), name)
			file := in.Fleet.Folder.Certificates().File("h", setup.DeployHost)
			cert, err := pki.ReadCertificate(file)
			require.NoError(t, err)
			require.NoError(t, cert.CheckSignatureFrom(rotation.To), name)
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			require.Equal(t, setup.Digest(text), w.machines["h"].Files["/etc/forgeyard-host/host.crt"], name)
		}
	})
}
