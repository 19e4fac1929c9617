// This file tests that module migrations stay compatible with older binaries. They must not appear in the schema version table
// that the first Forgeyard version reads. An older binary must be refused only if the database records a minimum version.

package migrations_test

import (
	"os"
	"regexp"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

func TestOlderBinaryAcceptsADatabaseWithNewerAdditiveMigrations(t *testing.T) {
	db := pgtest.New(t)
	cfg, super := migrations.Config{Owner: db.Owner, Direct: db.Direct}, session(t, db.Super)
	older := fstest.MapFS{"0001_a.sql": {Data: []byte("-- +goose Up\nCREATE TABLE forge.extra (a int);")}}
	newer := fstest.MapFS{"0001_a.sql": older["0001_a.sql"], "0002_b.sql": {Data: []byte("-- +goose Up\nALTER TABLE forge.extra ADD b int;")}}

	ran, err := migrations.UpWith(t.Context(), cfg, migrations.Module{Name: "extra", Files: newer})
	require.NoError(t, err)
	require.Equal(t, 2, ran)
	ran, err = migrations.UpWith(t.Context(), cfg, migrations.Module{Name: "extra", Files: older})
	require.NoError(t, err)
	require.Zero(t, ran)

	var released int
	require.NoError(t, super.QueryRow(t.Context(), "SELECT max(version_id) FROM "+migrations.VersionTable).Scan(&released))
	require.Equal(t, 3, released, "the first release refuses anything higher")

	_, err = super.Exec(t.Context(), "INSERT INTO coordination.schema_floor VALUES ('shared', 999, 'v9.0.0')")
	require.NoError(t, err)
	_, err = migrations.Up(t.Context(), cfg)
	var old *migrations.TooOldError
	require.ErrorAs(t, err, &old)
	require.ErrorContains(t, err, "needs build v9.0.0 or later")
}

func TestEveryModuleFolderIsListedOnce(t *testing.T) {
	folders, err := os.ReadDir("modules")
	require.NoError(t, err)
	var want, listed []string
	for _, folder := range folders {
		want = append(want, regexp.MustCompile(`^\d+_`).ReplaceAllString(folder.Name(), ""))
	}
	for _, m := range migrations.Modules() {
		require.Positive(t, m.Version(), "the module %s has no migration", m.Name)
		listed = append(listed, m.Name)
	}
	require.ElementsMatch(t, want, listed, "add the folder to moduleFolders in modules.go")
}
