// This file creates an empty database in Patroni, for an application that has none to move.

package replicate

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup/pglogin"
)

// Empty describes a new database in Patroni.
type Empty struct {
	AdminURL string
	Patroni  Patroni
	// Environment will back the database up, and Application will use it.
	Environment, Application string
}

// identifierOf replaces the characters that the name of a role and its database may not have.
func identifierOf(text string) string {
	return regexp.MustCompile(`[^a-z0-9_]`).ReplaceAllString(text, "_")
}

// Create creates a role with its database, or completes those of an earlier call, and returns their URL.
func (e Empty) Create(ctx context.Context) (url string, err error) {
	server, err := newTarget(e.AdminURL, "")
	if err != nil {
		return "", err
	}
	err = server.with(ctx, "", func(conn *pgx.Conn) error {
		name, err := e.createRole(ctx, conn)
		if err != nil {
			return err
		}
		password, err := e.Patroni.Login(ctx, name)
		if err != nil {
			return err
		}
		url = e.Patroni.ApplicationURL(name, password)
		alter := "ALTER ROLE " + identifier(name) + " PASSWORD " + literal(pglogin.ScramVerifier(password))
		if err := exec(ctx, conn, alter); err != nil {
			return err
		}
		if exists, err := hasDatabase(ctx, conn, name); err != nil || exists {
			return err
		}
		return exec(ctx, conn, fmt.Sprintf("CREATE DATABASE %s OWNER %[1]s TEMPLATE template0", identifier(name)))
	})
	return url, err
}

// createRole returns the role that was created for this environment, which its comment shows. A new one gets the first
// name that no role and no database has.
func (e Empty) createRole(ctx context.Context, conn *pgx.Conn) (string, error) {
	comment := "the database " + e.Environment + " of " + e.Application
	var own string
	var taken []string
	err := conn.QueryRow(ctx, `
		SELECT coalesce((SELECT min(rolname::text) FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = $1), ''),
		       ARRAY(SELECT rolname::text FROM pg_roles UNION SELECT datname FROM pg_database)`,
		comment).Scan(&own, &taken)
	if err != nil || own != "" {
		return own, err
	}
	names := []string{path.Dir(e.Application), e.Application, e.Environment, "db/" + e.Application}
	for _, name := range names {
		name = identifierOf(name)
		if validName.MatchString(name) && !strings.HasPrefix(name, "pg_") && !slices.Contains(taken, name) {
			role := identifier(name)
			create := "CREATE ROLE " + role + " LOGIN CREATEDB"
			return name, exec(ctx, conn, create, "COMMENT ON ROLE "+role+" IS "+literal(comment))
		}
	}
	return "", errRefused.Because("no name for the database of %s is free in Patroni", e.Application).
		Hinted("give the database's environment another name of up to 36 characters")
}
