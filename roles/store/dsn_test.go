// These tests cover connection strings whose passwords have special characters.

package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
)

func TestUnescapedPasswordIsRefusedAndNotShown(t *testing.T) {
	for _, password := range []string{
		"Winter@Harbour7", "a@b@Harbour7", "Winter@x/Harbour7", "Winter@x,Harbour7", "Winter@x:Harbour7", "Winter@x?Harbour7",
		"Winter/Harbour7", "2030/Harbour7", "/Harbour7",
	} {
		dsn := "postgres://admin:" + password + "@10.0.0.9/postgres"
		_, opened := Open(t.Context(), Config{App: dsn, Cluster: cluster.NewClusterID()})
		for _, err := range []error{CheckDSN(dsn), opened} {
			require.ErrorContains(t, err, "%40", password)
			require.NotContains(t, err.Error(), "Harbour7", password)
		}
	}
}

func TestConnectionStringMayContainAnUnambiguousAtSign(t *testing.T) {
	for _, dsn := range []string{
		"postgres://admin:Winter%40Harbour7@db/postgres", "postgres://admin%40server:secret@db/postgres", "postgres://admin:secret@db/me@example.org",
		"postgres://db/postgres?user=admin@server&password=a@b/c", "postgres:///postgres?host=/run/user@1000", "host=db password=Winter@Harbour7",
	} {
		require.NoError(t, CheckDSN(dsn), dsn)
	}
}
