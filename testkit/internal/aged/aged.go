// Package aged simulates years of history in a fleet's database, by copying its newest real rows.
package aged

import (
	"context"
	_ "embed"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

// Days is the length of the history.
const Days = 3 * 365

//go:embed history.sql
var historySQL string

// Add fills a database with a simulated history of releases: perDay for each day, over the number of
// days in Days. The releases are named old-1, old-2 and so on. They are spread round-robin over the
// environments that have a live rollout. Call Add only once per database, with the superuser's DSN.
func Add(t testing.TB, dsn string, perDay int) {
	conn, err := pgx.Connect(t.Context(), dsn)
	require.NoError(t, err)
	defer conn.Close(context.Background())
	for _, sql := range []string{fmt.Sprintf("CREATE TEMP TABLE pace AS SELECT %d AS days, %d AS per_day", Days, perDay), historySQL, "VACUUM ANALYZE"} {
		_, err := conn.Exec(t.Context(), sql)
		require.NoError(t, err)
	}
}
