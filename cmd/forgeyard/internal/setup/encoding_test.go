// These tests cover PostgreSQL servers, databases and sessions whose encoding is not UTF-8.

package setup

import (
	"context"
	"fmt"
	"net"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/testkit/postgres"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestDatabaseUsesUTF8OrIsRefused(t *testing.T) {
	sample.Long(t)
	ctx := t.Context()
	dir, err := os.MkdirTemp("", "fyenc")
	require.NoError(t, err)
	free, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	port := free.Addr().(*net.TCPAddr).Port
	require.NoError(t, free.Close())
	server, err := postgres.Start(ctx, postgres.Options{Dir: dir, Port: port, Remove: true})
	require.NoError(t, err)
	defer func() { require.NoError(t, server.Stop(context.Background())) }()
	adminURL := fmt.Sprintf("postgres://%s@127.0.0.1:%d/postgres", postgres.Superuser, server.Port())
	admin, err := pgx.Connect(ctx, adminURL)
	require.NoError(t, err)
	defer admin.Close(ctx)

	// use runs the statements, and then prepares and queries a database as init does.
	use := func(name string, statements ...string) error {
		for _, sql := range statements {
			_, err := admin.Exec(ctx, sql)
			require.NoError(t, err)
		}
		db, err := Database{Admin: adminURL, Name: name}.prepare(ctx, t.TempDir())
		require.NoError(t, err)
		defer db.close(ctx)
		if err := db.open(ctx, fsm.ClusterID{15: 1}); err != nil {
			return err
		}
		var length int
		if err := db.store.QueryRow(ctx, "SELECT length('日本')").Scan(&length); err != nil {
			return err
		}
		require.Equal(t, 2, length)
		return nil
	}
	require.NoError(t, use("created",
		"ALTER DATABASE template1 IS_TEMPLATE false", "DROP DATABASE template1", "CREATE DATABASE template1 ENCODING 'SQL_ASCII' TEMPLATE template0"))
	for name, encoding := range map[string]string{"ascii": "SQL_ASCII", "latin": "LATIN1"} {
		err := use(name, "CREATE DATABASE "+name+" OWNER forgeyard_owner ENCODING '"+encoding+"' TEMPLATE template0")
		require.ErrorIs(t, err, store.ErrEncoding)
		require.ErrorContains(t, err, "has the encoding "+encoding)
	}
	require.ErrorContains(t, use("created", "ALTER ROLE forgeyard_app SET client_encoding = 'LATIN1'"), "client_encoding LATIN1")
}
