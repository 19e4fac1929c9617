// This file tests how commands treat an environment's settings. `forgeyard ship --domain` may create an environment, but only
// --settings may change an existing one. `env backup --secrets` must never replace the password of a backup repository that is in use.

package services

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestShipCreatesAndChangesEnvironmentsOnlyAsAsked(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		admin := &pipeline{w: w, admin: true}
		blog := func(service string, flags ...string) []string {
			args := w.shipping(service, flags...)
			args[1] = "blog/production"
			return args
		}
		t.Log("neither a forgotten flag nor a wrong service creates an environment")
		admin.exits(1, "add --domain NAME or --settings FILE", blog(good)...)
		admin.exits(2, "helth", blog("helth: /up", "--domain", "blog.localhost")...)
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.environments`))

		first := blog(good, "--domain", "Blog.localhost.")
		require.Contains(t, admin.exits(0, "is live at https://blog.localhost", first...), "created blog/production")
		admin.exits(0, "3/3", "env", "list")
		require.NotContains(t, admin.exits(0, "is live at https://blog.localhost", first...), "created")
		admin.exits(5, "--domain changes no environment", blog(good, "--domain", "other.localhost")...)
		require.Equal(t, 1, w.rolloutCount())

		t.Log("an image's defaults do not replace a service.yaml that somebody has written")
		admin.exits(2, "the service's file cannot be read", "ship", "blog/production", "--image", "127.0.0.1:5000/blog:1", "--domain", "blog.localhost")
		admin.exits(2, "set port in service.yaml", "ship", "blog/production", "--image", "127.0.0.1:5000/blog:1", "--port", "80")

		t.Log("a file that changes something needs the permission, and one that does not needs none")
		file := filepath.Join(t.TempDir(), "production.yaml")
		settings := "{name: " + production + ", hosts: [" + w.environment().Settings.Hosts[0] + "], listen: ':8080', rollout: {watch: 5s}, env: {A: b}}"
		require.NoError(t, os.WriteFile(file, []byte(settings), 0o600))
		admin.exits(2, "describes "+production, blog(good, "--settings", file)...)
		job, ci := w.shipping(good, "--settings", file), w.withToken("ci", "--ship", production)
		ci.exits(7, "--permission env.manage:"+production, job...)
		require.Nil(t, w.environment().Live)
		manager := w.withToken("manager", "--ship", production, "--permission", "env.manage:"+production)
		manager.exits(0, "changed the settings of "+production+": env\n", job...)
		require.Equal(t, "b", w.environment().Settings.Env["A"])
		require.False(t, w.environment().Changed)
		require.NotContains(t, ci.exits(0, passed, w.shipping(good, "--settings", file)...), "changed")
	})
}

func TestSecretsFileCannotReplaceTheResticPasswordOnceABackupExists(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		w.storePassword("a mistake")
		admin, file := &pipeline{w: w, admin: true}, filepath.Join(t.TempDir(), "backup.env")
		backUp := func(password string) string {
			require.NoError(t, os.WriteFile(file, []byte("RESTIC_PASSWORD='"+password+"'\n"), 0o600))
			return admin.exits(0, "", "env", "backup", production, "--secrets", file)
		}
		require.NotContains(t, backUp("the right password"), "keeps its stored password")
		require.Regexp(t, "keeps its stored password.*forgeyard explain FY-SECRET-007", backUp("a new password"))
	})
}

func TestBackupContinuesAfterItsSecretsHaveGotThePrefix(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		admin, file := &pipeline{w: w, admin: true}, w.fileWith("RESTIC_PASSWORD='the right password'\n")
		admin.exits(0, "", "env", "backup", production, "--secrets", file)

		settings := admin.exits(0, "RESTIC_PASSWORD", "env", "settings", production)
		admin.exits(0, "stored", "env", "set", w.fileWith(strings.Replace(settings, "RESTIC_", "BACKUP_RESTIC_", 1)))
		admin.exits(0, "env backup "+production+" --secrets", "secret", "import", file, "--env", production)
		admin.exits(0, "", "env", "backup", production, "--secrets", file, "--list")
		admin.exits(0, "keeps its stored password", "env", "backup", production, "--secrets", file)
	})
}
