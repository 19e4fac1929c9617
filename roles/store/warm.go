// This file warms sessions by planning statements in advance, so that a role's first transaction is fast.

package store

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// warmName is the temporary name given to a prepared statement while a session is warmed, that is, while its statements are planned in advance.
const warmName = "forgeyard_warm"

// These timeouts limit the warming of a session, which plans its statements in advance. Warming must
// not delay the transaction that it is meant to speed up.
const (
	warmTime = 2 * time.Second        // the time limit after which warming starts no further statement
	planTime = time.Second            // the timeout for planning one statement
	planLock = 100 * time.Millisecond // the timeout for acquiring a lock, such as one that a migration holds
)

// warm prepares and plans each statement of Config.Warm without executing it. Otherwise the first transaction of a
// newly assigned role takes ten times as long as later ones, which prolongs a failover. The session's settings must
// already be applied, and warm resets some of them. It skips a statement that cannot be planned in time or at all, as
// before or during a migration. An error means that the session is unusable.
//
// The server enforces each statement's timeout, because that leaves the session open. An expired ctx would close the
// session, and the next one would fail in the same way. The deadline of ctx only guards against an unresponsive server.
func (s *Store) warm(ctx context.Context, c *pgx.Conn) error {
	if len(s.cfg.Warm) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, beginTimeout)
	defer cancel()
	begun := s.cfg.Now()
	settings := fmt.Sprintf("SET statement_timeout = %s; SET lock_timeout = %s; SET plan_cache_mode = force_generic_plan",
		milliseconds(planTime), milliseconds(planLock))
	if _, err := c.Exec(ctx, settings, pgx.QueryExecModeSimpleProtocol); err != nil {
		return err
	}
	for i, sql := range s.cfg.Warm {
		if s.cfg.Now().Sub(begun) >= warmTime {
			s.cfg.Logger.Debug("a database session is put to use although not all statements could be prepared in advance", "planned", i, "of", len(s.cfg.Warm))
			break
		}
		statement, err := c.Prepare(ctx, sql, sql) // Use the SQL text as the statement's name, so that pgx reuses the prepared statement later.
		if err == nil {
			_, err = explainStatement(ctx, c, statement)
		}
		var refused *pgconn.PgError
		if errors.As(err, &refused) && !c.IsClosed() {
			s.cfg.Logger.Debug("a statement could not be prepared in advance", "err", err)
			continue
		}
		if err != nil {
			return err
		}
	}
	_, err := c.Exec(ctx, "RESET statement_timeout; RESET lock_timeout; RESET plan_cache_mode", pgx.QueryExecModeSimpleProtocol)
	return err
}

// Plan returns the EXPLAIN output for a statement, without executing the statement. It passes NULL for
// every parameter. The session should therefore set plan_cache_mode to force_generic_plan, or PostgreSQL
// will optimize away the parts that a NULL rules out. Database errors are returned unwrapped.
func Plan(ctx context.Context, c *pgx.Conn, sql string) (lines []string, err error) {
	statement, err := c.Prepare(ctx, warmName, sql)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Deallocate(ctx, warmName)) }()
	return explainStatement(ctx, c, statement)
}

func explainStatement(ctx context.Context, c *pgx.Conn, statement *pgconn.StatementDescription) ([]string, error) {
	args := ""
	if n := len(statement.ParamOIDs); n > 0 {
		args = "(" + strings.TrimSuffix(strings.Repeat("NULL,", n), ",") + ")"
	}
	rows, err := c.Query(ctx, fmt.Sprintf("EXPLAIN EXECUTE %s%s", statement.Name, args), pgx.QueryExecModeSimpleProtocol)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}
