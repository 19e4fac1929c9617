// This file tests that a copy keeps none of its original's data, and that no other environment's data is erased.

package services

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestOnlyTheVolumesThatWereCreatedForACopyAreErased(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const trial = "shop/trial"
		w.startDatabase(dumping)
		w.writeRow(w.Hosts[0], "private")
		w.withBackup()
		w.runTask(model.BackupTask, model.CommandSucceeded)
		host, admin, version := w.Hosts[1], &pipeline{w: w, admin: true}, w.environment().Live.Version
		w.label(host.Name, model.LabelRequest{Add: []string{"trial"}})
		dir := filepath.Join(host.Dir(), "environments", trial)
		set := func(original string) {
			admin.exits(0, "stored", "env", "set", w.fileWith(
				"{name: "+trial+", hosts: trial, listen: private:5433, rollout: {watch: 0s}, copy_of: "+original+"}"))
		}
		restore := func() { admin.exits(0, "live", "env", "restore", trial, "--from", production, "--yes") }
		stop := func() { admin.exits(0, "", "env", "stop", trial, "--wait", "--yes") }
		remove := func() { admin.exits(0, "", "env", "delete", trial, "--yes") }
		rows := func(name string) (n int) {
			_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error { // Files vanish meanwhile.
				if filepath.Base(path) == name && filepath.Base(filepath.Dir(path)) == "rows" {
					n++
				}
				return nil
			})
			return n
		}

		t.Log("a restore erases the data that it replaces")
		set(production)
		for range 3 {
			restore()
		}
		w.Await("only the live copy has the row", func() bool { return rows("private") == 1 })

		t.Log("a host that is absent erases a deleted copy when it returns")
		stop()
		w.Net.Isolate(host.Address())
		remove()
		<-time.After(time.Minute)
		require.Equal(t, 1, rows("private"))
		w.Heal()
		w.Await("the row is gone", func() bool { return rows("private") == 0 })

		t.Log("an environment of that name starts anew, and keeps its data if it has ever been more than a copy")
		set(production)
		admin.exits(0, "live", "env", "deploy", trial, version, "--wait")
		set("none")
		w.Await("the host has heard of that", func() bool {
			_, err := os.Stat(filepath.Join(dir, "disposable"))
			return err != nil
		})
		require.NoError(t, os.WriteFile(filepath.Join(dir, "volumes/rows/own"), nil, 0o600))
		set(production)
		stop()
		remove()
		<-time.After(time.Minute)
		require.Equal(t, 1, rows("own"))
		set(production)
		restore()
		restore()
		stop()
		remove()
		w.Await("the original's row is gone", func() bool { return rows("private") == 0 })
		require.Equal(t, 1, rows("own"), "it stays set aside")
		require.Equal(t, []string{"private"}, rowsOn(w.Hosts[0]))
	})
}
