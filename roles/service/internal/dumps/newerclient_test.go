//go:build e2e

// This file restores a database elsewhere with programs that are newer than its server, as the recipe's image often is.

package dumps

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// From version 17 on, pg_restore sets transaction_timeout, which an older server does not know.
func TestExternalRestoreWorksWithNewerPrograms(t *testing.T) {
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	programs := filepath.Join(cache, "forgeyard/conda/pg_restore/bin")
	if _, err := os.Stat(programs); err != nil {
		sample.Unavailable(t, "conda-forge's PostgreSQL is missing; make programs installs it")
	}
	newer := func(argv []string) []string {
		return append([]string{"/bin/sh", "-c", `PATH=$0:$PATH exec "$@"`, programs}, argv...)
	}
	m := newManaged(t)
	m.must(newer(m.db.Dump()))
	before := m.sql("shop", properties)
	m.sql("shop", order+"('discarded')")
	loaded, warning, err := ReadLoaded([]byte(m.must(newer(m.db.Load(false)))))
	require.NoError(t, err)
	require.Empty(t, warning)
	require.Equal(t, "true", m.must(newer(m.db.Switch(wire.RestoreStep{Rollout: "R", Loaded: loaded}))))
	require.Equal(t, "1tea", m.orders("shop"))
	require.Equal(t, before, m.sql("shop", properties))

	t.Log("any other error still fails the load")
	m.sql("shop", `SET ROLE shop; CREATE FUNCTION here() RETURNS int LANGUAGE plpgsql IMMUTABLE
		AS $$ BEGIN RETURN 1 / (current_database() = 'shop')::int; END $$; CREATE INDEX ON sales.orders (here())`)
	m.must(newer(m.db.Dump()))
	m.refuses(newer(m.db.Load(false)), "division by zero")
}
