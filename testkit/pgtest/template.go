// This file creates the migrated template, once per server, from which each test's database is copied.

package pgtest

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// templateLock serialises the making of the template between test processes.
const templateLock = 0x46590004

// template returns the name of a template database to which this binary's migrations have been
// applied. The name includes a hash, so binaries with different migrations get different templates.
func (s server) template(ctx context.Context) (string, error) {
	sum, err := fingerprint()
	if err != nil {
		return "", err
	}
	name := "fy_template_" + sum
	err = s.admin(ctx, func(c *pgx.Conn) error {
		if ok, err := isTemplate(ctx, c, name); ok || err != nil {
			return err
		}
		if _, err := c.Exec(ctx, "SELECT pg_advisory_lock($1)", templateLock); err != nil {
			return fmt.Errorf("template lock: %w", err)
		}
		if ok, err := isTemplate(ctx, c, name); ok || err != nil {
			return err // Another process has created the template meanwhile. Closing the session releases the lock.
		}
		if err := s.drop(ctx, name); err != nil { // Drop any half-made template that a killed process has left behind.
			return err
		}
		if err := s.bootstrap(ctx, name); err != nil {
			return err
		}
		d := s.database(name)
		if _, err := migrations.Up(ctx, migrations.Config{Owner: d.Owner, Direct: d.Direct, Name: "pgtest"}); err != nil {
			return fmt.Errorf("migrate the template: %w", err)
		}
		if _, err := c.Exec(ctx, "ALTER DATABASE "+pgx.Identifier{name}.Sanitize()+" WITH IS_TEMPLATE true ALLOW_CONNECTIONS false"); err != nil {
			return fmt.Errorf("finish the template: %w", err)
		}
		return nil
	})
	return name, err
}

func isTemplate(ctx context.Context, c *pgx.Conn, name string) (ok bool, err error) {
	if err := c.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1 AND datistemplate)", name).Scan(&ok); err != nil {
		return false, fmt.Errorf("look for the template: %w", err)
	}
	return ok, nil
}

func (s server) roles(ctx context.Context) error { return s.bootstrap(ctx, "postgres") }

func (s server) bootstrap(ctx context.Context, db string) error {
	return s.admin(ctx, func(c *pgx.Conn) error { return postgres.Bootstrap(ctx, c, db) })
}

func fingerprint() (string, error) {
	h := sha256.New()
	h.Write([]byte(migrations.RolesSQL()))
	for _, m := range append(migrations.Modules(), migrations.Module{Files: migrations.Sources()}) {
		err := fs.WalkDir(m.Files, ".", func(path string, e fs.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return err
			}
			b, err := fs.ReadFile(m.Files, path)
			h.Write([]byte(m.Name + path))
			h.Write(b)
			return err
		})
		if err != nil {
			return "", fmt.Errorf("read migrations: %w", err)
		}
	}
	return hex.EncodeToString(h.Sum(nil)[:6]), nil
}
