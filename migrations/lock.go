// This file implements the migration lock. It is a session lock on a dedicated connection, so that it
// is taken and released in the same session, and cannot outlive the process.

package migrations

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// lockKey is the key of the PostgreSQL advisory lock that migrations hold. It encodes ("FY", 2).
const lockKey int64 = 0x46590002

// LockedError reports a timeout while waiting for the migration lock. Another migrator held the lock, or a database dump was running.
type LockedError struct {
	Waited time.Duration
	Holder string // PostgreSQL's description of the session that holds the lock
}

func (e *LockedError) Error() string {
	return fmt.Sprintf("a dump or another migration has been running for longer than %s: %s", e.Waited, e.Holder)
}

type lock struct {
	conn *pgx.Conn
}

func acquire(ctx context.Context, c Config) (*lock, error) {
	if c.Wait == 0 {
		c.Wait = DefaultWait
	}
	cfg, err := parsePrimary(c.Direct)
	if err != nil {
		return nil, fmt.Errorf("direct DSN: %w", err)
	}
	cfg.RuntimeParams["application_name"] = "forgeyard migrate " + c.Name
	conn, err := pgx.ConnectConfig(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("connect for the migration lock: %w", err)
	}
	// Set the timeout with a statement, because connection poolers refuse or drop startup parameters.
	if _, err = conn.Exec(ctx, "SET lock_timeout = "+strconv.FormatInt(c.Wait.Milliseconds(), 10)); err == nil {
		_, err = conn.Exec(ctx, "SELECT pg_advisory_lock($1)", lockKey)
	}
	if err == nil {
		return &lock{conn: conn}, nil
	}
	var pg *pgconn.PgError
	if errors.As(err, &pg) && pg.Code == "55P03" {
		err = &LockedError{Waited: c.Wait, Holder: holder(ctx, conn)}
	} else {
		err = fmt.Errorf("migration lock: %w", err)
	}
	return nil, errors.Join(err, conn.Close(context.WithoutCancel(ctx)))
}

// holder describes the PostgreSQL session that holds the migration lock.
func holder(ctx context.Context, conn *pgx.Conn) string {
	var s string
	err := conn.QueryRow(ctx, `
		SELECT format('%s, backend pid %s, from %s, connected since %s', coalesce(nullif(a.application_name, ''), 'a session without a name'),
		              a.pid, coalesce(host(a.client_addr), 'this machine'), a.backend_start)
		  FROM pg_locks l JOIN pg_stat_activity a USING (pid)
		 WHERE l.locktype = 'advisory' AND l.granted AND l.classid = ($1::bigint >> 32)::integer::oid AND l.objid = $1::bigint::oid AND l.objsubid = 1
		   AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())`, lockKey).Scan(&s)
	if errors.Is(err, pgx.ErrNoRows) {
		return "the session that held the lock has just ended; try again"
	}
	if err != nil {
		return "the session that holds the lock could not be identified: " + err.Error()
	}
	return s
}

// release releases the migration lock and closes its connection. It returns an error if the
// lock was not held, because then the migration ran without it.
func (l *lock) release(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	var held bool
	err := l.conn.QueryRow(ctx, "SELECT pg_advisory_unlock($1)", lockKey).Scan(&held)
	if err == nil && !held {
		err = errors.New("the migration lock was no longer held")
	}
	if err = errors.Join(err, l.conn.Close(ctx)); err != nil {
		return fmt.Errorf("release the migration lock: %w", err)
	}
	return nil
}
