// This file tests a migration while pg_dump is running.

package migrations_test

import (
	"context"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

func TestMigrationDoesNotQueueBehindADump(t *testing.T) {
	db := pgtest.New(t)
	dump := session(t, db.Super+" application_name=pg_dump")
	_, err := dump.Exec(t.Context(), "BEGIN; LOCK forge.releases IN ACCESS SHARE MODE")
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	config := migrations.Config{Owner: db.Owner, Direct: db.Direct, Wait: time.Millisecond}
	_, err = migrations.Up(ctx, config)
	require.NoError(t, err, "a daemon with nothing to migrate starts during a dump")

	later := migrations.Module{Name: "later", Files: fstest.MapFS{"0001_note.sql": {Data: []byte("-- +goose Up\nALTER TABLE forge.releases ADD later text;")}}}
	_, err = migrations.UpWith(ctx, config, later)
	require.ErrorContains(t, err, "pg_dump, backend pid")
	require.NoError(t, dump.Close(ctx))
	config.Wait = time.Minute
	ran, err := migrations.UpWith(ctx, config, later)
	require.NoError(t, err)
	require.Equal(t, 1, ran)
}
