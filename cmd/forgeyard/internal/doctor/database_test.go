// This file tests reading doctor's facts from a real PostgreSQL.

package doctor

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

func TestDoctorFindsMissingAndOutdatedSchemaMigrations(t *testing.T) {
	pg := pgtest.New(t)
	db, err := store.Open(t.Context(), store.Config{Owner: pg.Owner, App: pg.App, Cluster: cluster.NewClusterID(), Name: "test"})
	require.NoError(t, err)
	t.Cleanup(db.Close)
	require.NoError(t, db.Migrate(t.Context()))
	facts, _ := ReadDatabase(t.Context(), db, time.Now)
	require.Empty(t, facts.Error)
	require.Empty(t, facts.MissingParts)

	admin, err := pgx.Connect(t.Context(), pg.Super)
	require.NoError(t, err)
	defer admin.Close(t.Context())
	absent, outdated := migrations.Modules()[0], migrations.Modules()[2]
	_, err = admin.Exec(t.Context(), "DROP TABLE "+absent.VersionTable()+"; DELETE FROM "+outdated.VersionTable()+" WHERE version_id > 0")
	require.NoError(t, err)
	facts, _ = ReadDatabase(t.Context(), db, time.Now)
	require.Empty(t, facts.Error)
	require.Equal(t, []string{absent.Name, outdated.Name}, facts.MissingParts)
}
