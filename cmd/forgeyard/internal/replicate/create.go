// This file creates the role and its empty database on the new server.

package replicate

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup/pglogin"
)

// newDatabase is the role and the database that a plan gives the new server.
type newDatabase struct {
	*session
	plan     Plan
	password string // password is "" until this run has set it.
}

// templateOf names the database with which each restore of a database elsewhere begins.
func templateOf(name string) string { return name + "_template" }

// createRole creates the role together with its record, so that no run takes it for somebody else's.
func (d *newDatabase) createRole(ctx context.Context) error {
	created := d.record
	created.role = d.plan.Name
	role := identifier(created.role)
	err := d.target.exec(ctx, "", "CREATE ROLE "+role+" LOGIN CREATEDB", created.comment(),
		pglogin.GrantToSelf(created.role))
	if err != nil {
		return fmt.Errorf("the role %s cannot be created: %w", created.role, err)
	}
	d.record = created
	return nil
}

func (d *newDatabase) setPassword(ctx context.Context) (err error) {
	d.password = rand.Text()
	if d.Patroni != nil {
		if d.password, err = d.Patroni.Login(ctx, d.plan.Name); err != nil {
			return err
		}
	}
	alter := "ALTER ROLE " + identifier(d.plan.Name) + " PASSWORD "
	err = d.target.exec(ctx, "", alter+literal(pglogin.ScramVerifier(d.password)))
	if pglogin.RefusesHashes(err) {
		err = d.target.exec(ctx, "", alter+literal(d.password))
	}
	return err
}

// createDatabase replaces the database by an empty one that has the old one's extensions and settings.
// The plan has made sure that a database of that name is our role's, and that no application has used it.
func (d *newDatabase) createDatabase(ctx context.Context) (refusedSettings []string, err error) {
	name, template := d.plan.Name, "template0"
	err = d.target.with(ctx, "", func(conn *pgx.Conn) error {
		if err := d.dropDatabase(ctx, conn); err != nil {
			return err
		}
		if exists, err := hasDatabase(ctx, conn, templateOf(name)); err != nil {
			return err
		} else if exists {
			template = templateOf(name)
		}
		return exec(ctx, conn, d.createStatement(name, template))
	})
	if err != nil {
		return nil, fmt.Errorf("the database %s cannot be created: %w", name, err)
	}
	err = d.target.with(ctx, name, func(conn *pgx.Conn) error {
		if err := d.openPublicForRestores(ctx, conn); err != nil {
			return err
		}
		d.openSchemas(ctx, conn)
		for _, x := range d.plan.facts.source.Extensions {
			if err := d.createExtension(ctx, conn, x); err != nil {
				return err
			}
		}
		d.openSchemas(ctx, conn)
		refusedSettings = d.copySettings(ctx, conn)
		return d.keepMeanings(ctx, conn)
	})
	return refusedSettings, err
}

func hasDatabase(ctx context.Context, conn *pgx.Conn, name string) (exists bool, err error) {
	err = conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1)", name).Scan(&exists)
	return exists, err
}

// dropDatabase does without FORCE, which only a superuser may use while autovacuum works in the database.
func (d *newDatabase) dropDatabase(ctx context.Context, conn *pgx.Conn) error {
	_, err := conn.Exec(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_activity
		WHERE datname = $1 AND pg_has_role(usesysid, 'USAGE')`, d.plan.Name)
	if err != nil {
		return err
	}
	return exec(ctx, conn, "DROP DATABASE IF EXISTS "+identifier(d.plan.Name))
}

// dropCopy frees the room of a failed attempt. Call it only after the plan was confirmed, and the old server serves.
func (d *newDatabase) dropCopy(ctx context.Context) {
	if d.record.role == "" || d.record.InUse {
		return
	}
	err := d.target.with(ctx, "", func(conn *pgx.Conn) error { return d.dropDatabase(ctx, conn) })
	if err != nil {
		why, _ := describe(err)
		d.Note("warning: the unfinished copy %s stays on the new server: %s", d.plan.Name, why)
	}
}

func (d *newDatabase) createStatement(name, template string) string {
	return fmt.Sprintf("CREATE DATABASE %s OWNER %s TEMPLATE %s %s",
		identifier(name), identifier(d.plan.Name), identifier(template), d.plan.localeOptions)
}

// openPublicForRestores creates the template if the schema public of each new database belongs to the provider,
// because a restore has no administrator who could open it.
func (d *newDatabase) openPublicForRestores(ctx context.Context, conn *pgx.Conn) error {
	var isClosed bool
	err := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_namespace
		WHERE nspname = 'public' AND NOT has_schema_privilege($1, oid, 'CREATE'))`, d.plan.Name).Scan(&isClosed)
	if err != nil || !isClosed {
		return err
	}
	return d.addToTemplate(ctx, "SELECT", "SELECT")
}

// openSchemas lets the role use what a provider or an extension owns: the schema public, an extension's own schemas,
// and the tables of an extension whose rows a dump has.
func (d *newDatabase) openSchemas(ctx context.Context, conn *pgx.Conn) {
	// The errors are ignored. The administrator may lack the right too, and the rehearsal shows whether that matters.
	rows, _ := conn.Query(ctx, `
		SELECT format('GRANT ALL ON SCHEMA %I TO %I WITH GRANT OPTION', nspname, $1::text) FROM pg_namespace
		 WHERE nspname !~ '^pg_' AND nspname <> 'information_schema' AND NOT has_schema_privilege($1, oid, 'CREATE')
		   AND (nspname = 'public' OR oid IN (SELECT extnamespace FROM pg_extension))
		UNION ALL SELECT format('GRANT ALL ON %s TO %I', unnest(extconfig)::regclass, $1::text) FROM pg_extension`,
		d.plan.Name)
	statements, _ := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, statement := range statements {
		_ = exec(ctx, conn, statement)
	}
}

// createExtension creates an extension as the role, so that a migration can update it. One that needs an administrator
// also goes into the template, because a restore has no administrator.
func (d *newDatabase) createExtension(ctx context.Context, conn *pgx.Conn, x extension) error {
	role, template := identifier(d.plan.Name), templateOf(d.plan.Name)
	create := fmt.Sprintf("CREATE EXTENSION IF NOT EXISTS %s WITH SCHEMA %s", identifier(x.Name), identifier(x.Schema))
	schema := "SELECT"
	if x.Schema != "pg_catalog" {
		schema = fmt.Sprintf("CREATE SCHEMA IF NOT EXISTS %s AUTHORIZATION %s", identifier(x.Schema), role)
	}
	err := exec(ctx, conn, "SET LOCAL ROLE "+role, schema, create+" CASCADE")
	if isDenied(err) {
		err = d.addToTemplate(ctx, schema, create+" CASCADE")
		if err == nil {
			err = exec(ctx, conn, schema, create+" CASCADE")
		}
	}
	if isDenied(err) {
		return errFailed.Because("the extension %s needs more rights than the URL's role has", x.Name).
			Hinted("have a superuser run this in the database %s, and repeat the command: %s CASCADE", template, create)
	} else if err != nil {
		return fmt.Errorf("the extension %s cannot be created: %w", x.Name, err)
	}
	return nil
}

func (d *newDatabase) addToTemplate(ctx context.Context, schema, create string) error {
	template := templateOf(d.plan.Name)
	err := d.target.with(ctx, "", func(conn *pgx.Conn) error {
		if exists, err := hasDatabase(ctx, conn, template); err != nil || exists {
			return err
		}
		return exec(ctx, conn, d.createStatement(template, "template0"))
	})
	if err != nil {
		return err
	}
	return d.target.with(ctx, template, func(conn *pgx.Conn) error {
		if err := exec(ctx, conn, schema); err != nil {
			return err
		}
		err := exec(ctx, conn, create)
		d.openSchemas(ctx, conn)
		return err
	})
}

// copySettings gives the database the settings that the application's sessions had, and returns those that it cannot.
func (d *newDatabase) copySettings(ctx context.Context, conn *pgx.Conn) (refused []string) {
	for _, setting := range d.plan.facts.source.Settings {
		// FROM CURRENT takes the value as it is stored, so a list such as search_path needs no quoting.
		name, value, _ := strings.Cut(setting, "=")
		if _, isKept := d.plan.facts.source.Meanings[name]; isKept {
			continue
		}
		err := exec(ctx, conn, fmt.Sprintf("SELECT set_config(%s, %s, true)", literal(name), literal(value)),
			fmt.Sprintf("ALTER DATABASE %s SET %s FROM CURRENT", identifier(d.plan.Name), identifier(name)))
		if err != nil {
			refused = append(refused, fmt.Sprintf("%s: %v", name, err))
		}
	}
	return refused
}
