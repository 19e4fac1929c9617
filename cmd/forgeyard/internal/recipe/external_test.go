// This file tests the files of a database elsewhere, and of its staging copy.

package recipe

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup/pgcert"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestStagingCopiesPatronisDatabaseIntoAServerOfItsOwn(t *testing.T) {
	t.Chdir(t.TempDir())
	newPatroniFolder(t, "patroni").addDatabase()
	require.NoError(t, os.WriteFile("production.yaml", []byte("name: shop/production\nhosts: [env=production]\n"+
		"uses: {db: patroni/production, database: database/production}\n"), 0o644))
	s, err := NewStaging(StagingRequest{Environment: "shop/staging", From: []string{"production.yaml"}})
	require.NoError(t, err)
	write(t, "staging", s)

	files, err := readCopies("staging", "shop/staging")
	require.NoError(t, err)
	require.Len(t, files, 2)
	require.Equal(t, map[string]string{"database": "database/staging"}, files.application().Uses)
	require.Nil(t, files[0].External)
	require.Empty(t, files[0].Uses, "the copy has no way to production's server")
	require.Equal(t, "private:5433", files[0].Listen)
	require.Contains(t, files[0].Env["POSTGRES_INITDB_ARGS"], "scram-sha-256")
}

func TestCopiesGetPortsThatTheFleetHasFree(t *testing.T) {
	on := func(name, listen string) model.Environment {
		settings := model.Settings{Name: name, Listen: listen}
		return model.Environment{Name: name, Live: &model.Rollout{}, Settings: settings}
	}
	files := copyFiles{
		{Settings: on("db/b", "private:5433").Settings}, {Settings: on("redis/b", "private:5434").Settings},
	}
	other := on("db/a", "private:5433")
	require.Empty(t, files.freePorts(nil))
	require.Equal(t, map[string]string{"db/b": "private:5435"}, files.freePorts([]model.Environment{other}))
	require.Empty(t, files.freePorts([]model.Environment{other, on("db/b", "private:5433")}), "it runs there already")
	require.Equal(t, map[string]string{"db/b": "private:5440"},
		files.freePorts([]model.Environment{other, on("db/b", "private:5440")}))
}

func TestAdoptionReplacesTheOldTaskInTheApplicationsFile(t *testing.T) {
	name := filepath.Join(t.TempDir(), "production.yaml")
	const start = "name: shop/production # ours\r\nhosts: [env=production]\r\nrollout: {backup_first: [\""
	require.NoError(t, os.WriteFile(name, []byte(start+oldDumpTask+"\"]}\r\n"), 0o644))
	file, err := readEnvironment(name)
	require.NoError(t, err)
	require.True(t, file.replaceBackupFirst(oldDumpTask, "database/production"))
	require.Equal(t, start+"database/production\"]}\r\n", string(read(t, filepath.Dir(name), "production.yaml")))
}

func TestDatabaseInPatroniIsCreatedOnceAndReplacesNoURLUnasked(t *testing.T) {
	dir := t.TempDir()
	r := PatroniPostgres{
		Environment: "db/blog", Application: "blog/production", Labels: []string{"env=production"},
		Repository: "s3:https://s3.example.org/backups/db",
	}
	require.NoError(t, r.Check())
	write(t, dir, r)
	found, err := StoreIn(dir, r.Environment)
	require.NoError(t, err)
	require.True(t, found.Patroni, "--update keeps the kind of the folder")

	facts := installFacts{Installation: Installation{Application: r.Application, Patroni: true}}
	facts.serverFolder, err = readServerFolder(dir)
	require.NoError(t, err)
	facts.application.Name, facts.serverSecrets = r.Application, facts.Backup.Secrets
	require.NoError(t, facts.check())
	require.True(t, facts.createsDatabase())

	facts.applicationSecrets = []string{"DATABASE_URL"}
	require.ErrorIs(t, facts.check(), errMisfit)
	facts.serverSecrets = append([]string{"DATABASE_URL"}, facts.serverSecrets...)
	require.NoError(t, facts.check())
	require.False(t, facts.createsDatabase())
}

func TestAuthorityIsReadFromAnyPEMFileWithoutItsKey(t *testing.T) {
	dir := t.TempDir()
	withKey, err := pgcert.NewAuthority("shop", time.Now())
	require.NoError(t, err)
	scriptFolder{t, dir}.put("authority.pem", string(withKey))
	authority, err := ReadAuthority(filepath.Join(dir, "authority.pem"))
	require.NoError(t, err)
	require.NotContains(t, authority, "KEY")
	r := ExternalPostgres{
		Environment: "db/production", Application: "shop/production", Labels: []string{"env=production"},
		Repository: "s3:https://s3.example.org/backups/db", External: true, Authority: authority,
	}
	require.NoError(t, r.Check())
	write(t, filepath.Join(dir, "postgres"), r)
	found, err := StoreIn(filepath.Join(dir, "postgres"), r.Environment)
	require.NoError(t, err)
	require.Equal(t, authority, found.Authority)
	_, err = ReadAuthority(filepath.Join(dir, "postgres", "install.sh"))
	require.ErrorContains(t, err, "no certificate")
}
