// This file tests the creation of an empty database, on a real server.

package replicate

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

// namingPatroni returns a role's name in place of its URL.
type namingPatroni struct{}

func (namingPatroni) Login(context.Context, string) (string, error) { return "secret", nil }
func (namingPatroni) ApplicationURL(name, _ string) string          { return name }

func TestEmptyDatabaseIsCreatedOnceAndIsNoOtherApplications(t *testing.T) {
	admin, project := pgtest.New(t).Super, "p"+strings.ToLower(rand.Text()[:8])
	create := func(environment, application string) string {
		e := Empty{AdminURL: admin, Patroni: namingPatroni{}, Environment: environment, Application: application}
		name, err := e.Create(t.Context())
		require.NoError(t, err)
		return name
	}
	require.Equal(t, project, create("db/one", project+"/production"))
	require.Equal(t, project, create("db/one", project+"/production"))
	require.Equal(t, project+"_eu_2", create("db/two", project+"/eu-2"))

	conn, err := pgx.Connect(t.Context(), admin)
	require.NoError(t, err)
	defer conn.Close(t.Context())
	for _, name := range []string{project, project + "_eu_2"} {
		var isOwner bool
		require.NoError(t, conn.QueryRow(t.Context(), `SELECT rolname = datname AND rolcreatedb AND NOT rolsuper
			FROM pg_database JOIN pg_roles r ON r.oid = datdba WHERE datname = $1`, name).Scan(&isOwner))
		require.True(t, isOwner)
		require.NoError(t, exec(t.Context(), conn, "DROP DATABASE "+name))
		require.NoError(t, exec(t.Context(), conn, "DROP ROLE "+name))
	}
}
