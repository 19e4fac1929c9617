// This file tests the rules that the daemon applies to a change of an environment's settings.

package services

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestOneOfTwoSimultaneousSettingsChangesIsRefused(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		for round := range 10 {
			var read, finished sync.WaitGroup
			codes, outputs := make([]int, 2), make([]string, 2)
			read.Add(2)
			for i := range 2 {
				meet := sync.OnceFunc(func() { read.Done(); read.Wait() })
				admin := &pipeline{w: w, admin: true, answered: func(r *http.Request) error {
					if r.URL.Path == envPath {
						meet()
					}
					return nil
				}}
				file := w.settingsFile(fmt.Sprintf("env: {WRITER: w%d-%d}", round, i))
				finished.Go(func() { codes[i], outputs[i] = admin.try(t.Context(), "env", "set", file) })
			}
			finished.Wait()
			require.ElementsMatch(t, []int{0, 1}, codes)
			winner := slices.Index(codes, 0)
			require.Contains(t, outputs[1-winner], model.ErrSettingsChanged.Code)
			require.Equal(t, fmt.Sprintf("w%d-%d", round, winner), w.environment().Settings.Env["WRITER"])
		}
	})
}

func TestDaemonKeepsOmittedProtections(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin, plain := &pipeline{w: w, admin: true}, w.environment().Settings
		admin.exits(0, production, "env", "set", w.settingsFile(officeOnly, "background: false"))
		admin.exits(0, "keeping background", w.shipping(good, "--settings", w.settingsFile("env: {MODE: new}"))...)
		w.via.Call(http.MethodPost, envPath+"/settings", model.SettingsChange{Settings: plain}, nil)
		kept := w.environment().Settings
		require.False(t, kept.RunsBackground())
		require.NotNil(t, kept.Access)
		require.Empty(t, kept.Env)

		t.Log("the route that takes only the settings keeps them too, and removes one that is none")
		admin.exits(0, production, "env", "home", production, "web1", "--yes")
		const backup = "backup: {repository: 'rest:/backups', secrets: [RESTIC_PASSWORD]}"
		admin.exits(0, production, "env", "set", w.settingsFile(backup))
		kept = w.environment().Settings
		w.via.Call(http.MethodPost, "/v1/environments", plain, nil)
		after := w.environment().Settings
		require.NotNil(t, after.Backup)
		require.NotNil(t, after.Access)
		require.False(t, after.RunsBackground())

		body := map[string]any{"name": production, "hosts": plain.Hosts, "listen": plain.Listen, "access": "none"}
		body["rollout"] = map[string]string{"backup_first": "none"}
		w.via.Call(http.MethodPost, "/v1/environments", body, nil)
		after = w.environment().Settings
		require.Nil(t, after.Access)
		require.Equal(t, kept.Backup, after.Backup)
		require.Equal(t, &[]string{}, after.Rollout.BackupFirst)

		t.Log("the repair of damaged settings keeps what can be read")
		w.exec(`UPDATE forge.environments SET settings = settings || '{"env": 7}'`)
		admin.exits(0, production, "env", "set", w.settingsFile())
		require.Equal(t, kept.Backup, w.environment().Settings.Backup)
	})
}

func TestEnvSetWarnsOfAMissingEnvironmentInBackupFirst(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin := &pipeline{w: w, admin: true}
		file := w.fileWith("{name: shop/new, hosts: web, rollout: {backup_first: [db/production, 'shop/new:dump']}}")
		require.NotContains(t, admin.exits(0, "backup_first names db/production", "env", "set", file), "backup_first names shop/new")
		w.addEnvironment("db/production", 5432)
		require.NotContains(t, admin.exits(0, "shop/new", "env", "set", file), "backup_first names")
	})
}
