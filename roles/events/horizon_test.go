// This file tests that transactions in other databases do not delay events.

package events_test

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

func TestTransactionInAnotherDatabaseDoesNotDelayEvents(t *testing.T) {
	p := newPlane(t)
	other, err := pgx.Connect(t.Context(), pgtest.NewEmpty(t).Super)
	require.NoError(t, err)
	defer other.Close(t.Context())
	_, err = other.Exec(t.Context(), "BEGIN; SELECT pg_current_xact_id()")
	require.NoError(t, err)

	c := &client{plane: p, path: "/v1/events"}
	c.connect(p.daemon())
	defer c.cut()
	p.write("", 1)
	require.Equal(t, 1, c.next().N)
}
