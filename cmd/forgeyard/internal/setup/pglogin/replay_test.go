// This file tests which failed PostgreSQL logins are retried.

package pglogin

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
)

func TestLoginIsRetriedOnlyIfAStandbyMayBeLagging(t *testing.T) {
	for name, c := range map[string]struct {
		dsn, code string
		lag       time.Duration
		succeeds  bool
	}{
		"a new database":   {"host=a,b", noSuchDatabase, time.Second, true},
		"a new role":       {"host=a,b", wrongPassword, time.Second, true},
		"a wrong password": {"host=a,b", wrongPassword, time.Hour, false},
		"another refusal":  {"host=a,b", "42501", time.Second, false},
		"one server":       {"host=a sslmode=prefer", wrongPassword, time.Second, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			created := time.Now()
			err := AwaitReplay(t.Context(), c.dsn, func(context.Context) error {
				if time.Since(created) < c.lag {
					return &pgconn.PgError{Code: c.code}
				}
				return nil
			})
			require.Equal(t, c.succeeds, err == nil, name)
		})
	}
}
