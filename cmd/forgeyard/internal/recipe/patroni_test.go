// This file tests how the folder that installed a Patroni is read.

package recipe

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// patroniFixture is an absolute path, because tests change their directory.
var patroniFixture, _ = filepath.Abs("testdata/0.11.0/patroni")

// newPatroniFolder copies the fixture to dir, and gives it secrets.
func newPatroniFolder(t *testing.T, dir string) scriptFolder {
	require.NoError(t, os.CopyFS(dir, os.DirFS(patroniFixture)))
	require.NoError(t, os.Mkdir(filepath.Join(dir, secretsDir), 0o700))
	f := scriptFolder{t, dir}
	f.put("secrets/passwords.env", "\ufeffSUPERUSER_PASSWORD=a\r\nREPLICATION_PASSWORD=b\r\nAPI_PASSWORD=c\r\n"+
		"APPLICATION_PASSWORD=~own-1_2.3\r\n")
	f.put("secrets/authority.pem", "authority")
	f.put("secrets/server.pem", "server")
	return f
}

// addDatabase writes the files that an adoption adds.
func (f scriptFolder) addDatabase() PatroniFolder {
	p, err := ReadPatroniFolder(f.dir)
	require.NoError(f.t, err)
	write(f.t, filepath.Join(f.dir, "database"), p)
	return p
}

func TestPatroniFolderBecomesADatabaseElsewhere(t *testing.T) {
	f := newPatroniFolder(t, t.TempDir())
	p := f.addDatabase()
	require.Equal(t, "[10.0.0.1 10.0.0.2 10.0.0.3]", fmt.Sprint(p.Addresses))
	require.Equal(t, []string{"a", "b", "c"}, []string{p.Secrets.Superuser, p.Secrets.Replication, p.Secrets.API})
	require.Equal(t, "postgres://shop:~own-1_2.3@db:5432/shop", p.ApplicationURL())

	settings, service := parse(t, filepath.Join(f.dir, "database"), "environment.yaml")
	require.NotNil(t, settings.External)
	require.ElementsMatch(t, []string{"env=production", "eu"}, settings.Hosts)
	require.Equal(t, "s3:https://s3.example.org/backups/dumps", settings.Backup.Repository)
	require.Equal(t, model.BackupPostgres, service.Backup.Kind)
}

func TestDamagedPatroniFolderIsRefused(t *testing.T) {
	replace := func(name, old, new string) func(scriptFolder) {
		return func(f scriptFolder) {
			f.put(name, string(bytes.Replace(read(t, f.dir, name), []byte(old), []byte(new), 1)))
		}
	}
	remove := func(name string) func(scriptFolder) {
		return func(f scriptFolder) { require.NoError(t, os.RemoveAll(filepath.Join(f.dir, name))) }
	}
	for want, damage := range map[string]func(scriptFolder){
		"is not a folder that has installed Patroni": remove("install.sh"),
		"does not quote the command":                 replace("install.sh", "--name shop", "--name my-shop"),
		"db.example.org":                             replace("install.sh", "10.0.0.2", "db.example.org"),
		"must not contain credentials":               replace("install.sh", "https://", "https://key:secret@"),
		"secrets is incomplete":                      remove(secretsDir),
		"no valid API_PASSWORD":                      replace("secrets/passwords.env", "=c", "='c d'"),
	} {
		f := newPatroniFolder(t, t.TempDir())
		damage(f)
		_, err := ReadPatroniFolder(f.dir)
		require.ErrorContains(t, err, want)
	}
}
