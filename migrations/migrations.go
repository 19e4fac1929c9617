// Package migrations owns the database schema: the SQL, the two database roles, and the way a binary brings a database
// up to its own version.
//
// DESIGN.md lists who may write each column.
package migrations

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/jackc/pgx/v5/stdlib"
)

//go:embed [0-9]*_*.sql
var sources embed.FS

//go:embed roles.sql
var rolesSQL string

// These are Forgeyard's two PostgreSQL roles.
const (
	OwnerRole = "forgeyard_owner" // owns the objects, runs migrations
	AppRole   = "forgeyard_app"   // the role with which daemons write; it owns no objects
)

// VersionTable is the name of the table that records which migrations have been applied.
const VersionTable = "coordination.schema_version"

// RolesSQL makes the two database roles; an administrator runs it once per server.
func RolesSQL() string { return rolesSQL }

// Sources returns the migration files of Forgeyard's first release. Later migrations belong to Modules.
func Sources() fs.FS { return sources }

// Config names the two connections a migration needs.
type Config struct {
	Owner  string        // DSN of forgeyard_owner
	Direct string        // Direct is the DSN of the session that holds the migration lock, so it must bypass any connection pooler.
	Name   string        // identifies this migrator to others that wait for the lock
	Wait   time.Duration // how long to wait for another migrator; defaults to DefaultWait
}

// DefaultWait is how long a migrator waits for another one before it gives up.
const DefaultWait = 8 * time.Second

// NewerSchemaError says that the database was migrated by a newer binary.
type NewerSchemaError struct {
	Database, Binary int64
}

func (e *NewerSchemaError) Error() string {
	return fmt.Sprintf("the database has schema version %d, this binary knows up to %d", e.Database, e.Binary)
}

// Up brings the database to this binary's version, under a lock that one migrator holds at a time. It returns how many
// migrations ran. It returns a *LockedError when another migrator keeps the lock, and a *NewerSchemaError or
// *TooOldError when this binary may not run on the database.
func Up(ctx context.Context, c Config) (ran int, err error) { return UpWith(ctx, c) }

// UpWith is like Up, but then also applies the migrations of the given modules.
func UpWith(ctx context.Context, c Config, extra ...Module) (ran int, err error) {
	l, err := acquire(ctx, c)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, l.release(ctx)) }()

	cfg, err := parsePrimary(c.Owner)
	if err != nil {
		return 0, fmt.Errorf("owner DSN: %w", err)
	}
	db := stdlib.OpenDB(*cfg)
	defer db.Close()
	if _, err := db.ExecContext(ctx, "CREATE SCHEMA IF NOT EXISTS coordination"); err != nil {
		return 0, fmt.Errorf("schema coordination: %w", err)
	}
	p, err := provider(db, VersionTable, Sources())
	if err != nil {
		return 0, err
	}
	have, want, err := p.GetVersions(ctx)
	if err != nil {
		return 0, fmt.Errorf("schema version: %w", err)
	}
	if have > want {
		return 0, &NewerSchemaError{Database: have, Binary: want}
	}
	if err := checkFloor(ctx, db); err != nil {
		return 0, err
	}
	done, err := p.Up(ctx)
	if err != nil {
		return len(done), fmt.Errorf("migrate: %w", err)
	}
	ran = len(done)
	for _, m := range append(Modules(), extra...) {
		n, err := m.up(ctx, db, cmp.Or(c.Wait, DefaultWait))
		ran += n
		if err != nil {
			return ran, err
		}
	}
	return ran, nil
}
