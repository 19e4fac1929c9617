// This file retries a PostgreSQL login when a standby has not yet replicated a newly created database role or database.

package pglogin

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	replayWithin = 30 * time.Second

	noSuchDatabase = "3D000"
	wrongPassword  = "28P01" // PostgreSQL also returns this code for a role that does not exist.
)

// AwaitReplay retries logIn while a newly created PostgreSQL role or database has not reached the standbys. A standby refuses
// the login until then. If the connection string lists it before the primary, neither pgx nor libpq tries the next host.
func AwaitReplay(ctx context.Context, dsn string, logIn func(context.Context) error) error {
	cfg, err := pgconn.ParseConfig(dsn)
	mayReachStandby := err == nil && migrations.HasSeveralHosts(cfg)
	for deadline := time.Now().Add(replayWithin); ; {
		err := logIn(ctx)
		refusal, refused := errors.AsType[*pgconn.PgError](err)
		unknown := refused && (refusal.Code == noSuchDatabase || refusal.Code == wrongPassword)
		if !unknown || !mayReachStandby || time.Now().After(deadline) {
			return err
		}
		if err := backoff.Sleep(ctx, 250*time.Millisecond); err != nil {
			return err
		}
	}
}
