// This file prepares the database into which a fleet is restored.

package setup

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Target describes the PostgreSQL database into which a fleet's backup will be restored.
type Target struct {
	Name, Server string
	Version      int  // the server's major version
	Tables       int  // Tables counts the tables that belong to a fleet or to its PostgreSQL owner role. Tables of the hosting provider do not count.
	Foreign      bool // Foreign is set if the database exists but the owner role may not create schemas in it.
	Local        bool // Local is set if other machines cannot use the database's address.
	Unchanged    bool // Unchanged is set if the folder already points to this database.
}

func (t Target) String() string { return t.Name + " on " + t.Server }

// Redirect points the restored fleet folder in dir at the PostgreSQL server that d describes. It first calls "accept",
// which can veto the change by returning an error. The server itself is not modified. The folder keeps its database
// passwords, in case the old server has survived. It also keeps the database's name, unless a new one is given.
func (d Database) Redirect(ctx context.Context, dir string, accept func(Target) error) error {
	db, err := Database{Owner: d.Owner, App: d.App}.logins(dir)
	if err != nil {
		return err
	}
	login := db.owner
	if d.Owner == "" {
		if err := d.checkAdmin(); err != nil {
			return err
		}
		if login, err = d.withTenant(ctx).moveLogins(db); err != nil {
			return store.ErrDSN.Wrap(err, "")
		}
	}
	cfg, err := pgconn.ParseConfig(db.owner)
	old, unread := readDSN(ownerFile(dir))
	if err := errors.Join(err, unread); err != nil {
		return err
	}
	t := Target{Name: cfg.Database, Server: fmt.Sprint(cfg.Host, ":", cfg.Port), Local: isLocal(cfg.Host), Unchanged: old == db.owner}
	conn, err := connect(ctx, login)
	if sqlState(err) == "3D000" && d.Owner == "" { // SQLSTATE 3D000 means that the database does not exist.
		conn, err = connect(ctx, d.Admin)
	}
	var ownerExists bool
	if err == nil {
		defer conn.Close(context.WithoutCancel(ctx))
		err = conn.QueryRow(ctx, targetSQL, t.Name, d.Owner != "", migrations.OwnerRole).Scan(&t.Version, &t.Tables, &t.Foreign, &ownerExists)
	}
	if err != nil {
		return errDatabase.Wrap(err, "PostgreSQL cannot be queried").Hinted("correct the URL; the user of --postgres needs CREATEROLE and CREATEDB")
	}
	if err := accept(t); err != nil {
		return err
	}
	if ownerExists {
		if err := db.checkPasswords(ctx); err != nil {
			return err
		}
	}
	return db.save(dir)
}

// targetSQL inspects database $1, into which a backup is to be restored. The PostgreSQL role that will
// own the tables is the current user if $2 is true, and otherwise the role named by $3.
const targetSQL = `
WITH owner AS (SELECT oid, rolname FROM pg_roles WHERE rolname = CASE WHEN $2 THEN current_user ELSE $3 END)
SELECT current_setting('server_version_num')::int / 10000,
       (SELECT count(*) FROM pg_tables WHERE current_database() = $1 AND schemaname NOT IN ('pg_catalog', 'information_schema')
           AND (schemaname IN ('forge', 'coordination') OR tableowner IN (SELECT rolname FROM owner))),
       current_database() = $1 AND NOT EXISTS (SELECT FROM owner WHERE has_database_privilege(oid, current_database(), 'CREATE')),
       EXISTS (SELECT FROM owner)`

// checkPasswords fails if the server refuses the password of a role. The database need not exist.
func (db *database) checkPasswords(ctx context.Context) error {
	for _, dsn := range []string{db.owner, db.app} {
		if conn, err := connect(ctx, dsn); err == nil {
			_ = conn.Close(ctx) // The error is ignored, because no transaction is open.
		} else if sqlState(err) == "28P01" {
			return errRoleExists.Wrap(err, "")
		}
	}
	return nil
}

// moveLogins rewrites db.owner and db.app, so that they connect to the same PostgreSQL server as d.Admin.
// It returns a URL with which the administrator can connect to Forgeyard's database on that server.
func (d Database) moveLogins(db *database) (adminURL string, err error) {
	old, unread := pgconn.ParseConfig(db.owner)
	admin, err := pgconn.ParseConfig(d.Admin)
	if err := errors.Join(unread, err); err != nil {
		return "", err
	}
	d.Name = cmp.Or(d.Name, old.Database)
	// These errors are ignored, because the final roleURL call below would fail in the same way.
	db.owner, _ = d.roleURL(migrations.OwnerRole+d.tenant, old.Password)
	db.app, _ = d.roleURL(migrations.AppRole+d.tenant, passwordOf(db.app))
	return d.roleURL(admin.User, admin.Password)
}

// Load creates the PostgreSQL roles and the database that the fleet folder specifies. It then loads the dump from the backup s.
func (d Database) Load(ctx context.Context, dir string, s fleetbackup.Snapshot) error {
	db, err := Database{Admin: d.Admin}.prepare(ctx, dir)
	if err != nil {
		return err
	}
	defer db.close(ctx)
	if err := s.Load(ctx, db.owner); err != nil {
		return errDatabase.Wrap(err, "the dump was not loaded").Hinted("fix the cause, such as a missing extension, and repeat the command")
	}
	app, err := connect(ctx, db.app)
	if err == nil {
		defer app.Close(context.WithoutCancel(ctx))
		_, err = app.Exec(ctx, "SELECT FROM coordination.cluster; SELECT FROM forge.releases LIMIT 1; UPDATE forge.fleet_backup SET node = node")
	}
	if err != nil {
		return errDatabase.Wrap(err, "the daemons' PostgreSQL role cannot use the restored database").
			Hinted("it must be %s, or a member of that role", migrations.AppRole)
	}
	return nil
}

// Rename gives a database another name, so that a restore can start over under the old one. It needs d.Admin.
func (d Database) Rename(ctx context.Context, from, to string) error {
	admin, err := connect(ctx, d.Admin)
	if err == nil {
		defer admin.Close(context.WithoutCancel(ctx))
		_, err = admin.Exec(ctx, "ALTER DATABASE "+pgx.Identifier{from}.Sanitize()+" RENAME TO "+pgx.Identifier{to}.Sanitize())
	}
	if err != nil {
		return errDatabase.Wrap(err, "the database %s was not renamed", from).
			Hinted("close its sessions and repeat the command, or name a new database with --database")
	}
	return nil
}

// Rehearse tests a restore by loading the backup's dump into a temporary database, with the same steps as Redirect
// and Load. It then drops that database, and any PostgreSQL roles that it created. dir must be a temporary folder.
func (d Database) Rehearse(ctx context.Context, dir string, s fleetbackup.Snapshot) (err error) {
	d = Database{Admin: d.Admin, Name: "forgeyard_drill_" + strings.ToLower(rand.Text()[:8])}
	admin, err := connect(ctx, d.Admin)
	if err != nil {
		return errDatabase.Wrap(err, "")
	}
	var newRoles []string
	err = admin.QueryRow(ctx, "SELECT ARRAY(SELECT r FROM unnest($1::text[]) r WHERE to_regrole(r) IS NULL)",
		[]string{migrations.OwnerRole, migrations.AppRole}).Scan(&newRoles)
	if err := errors.Join(err, admin.Close(ctx)); err != nil {
		return errDatabase.Wrap(err, "")
	}
	if err := d.Redirect(ctx, dir, func(Target) error { return nil }); err != nil {
		return err
	}
	err = d.Load(ctx, dir, s)
	if left := d.drop(ctx, newRoles); left != nil {
		return d.leftBehind(newRoles, err, left)
	}
	return err
}

// leftBehind returns an error that lists the database and PostgreSQL roles that a restore drill could not drop. It includes loadErr as text instead
// of wrapping it, because the CLI prints only one error of a chain. A wrapped cancellation would reduce the whole message to "interrupted".
func (d Database) leftBehind(roles []string, loadErr, dropErr error) error {
	message := "the restore drill could not clean up"
	if loadErr != nil {
		message = fmt.Sprintf("the drill has failed (%v), and has not cleaned up", loadErr)
	}
	left := "the database " + d.Name
	if len(roles) > 0 {
		left += " and the roles " + strings.Join(roles, ", ")
	}
	return errDatabase.Wrap(dropErr, "%s", message).Hinted("drop %s yourself", left)
}

// drop removes the scratch database and the given roles, even after Ctrl-C.
func (d Database) drop(ctx context.Context, roles []string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	admin, err := connect(ctx, d.Admin)
	if err != nil {
		return err
	}
	defer admin.Close(ctx)
	if _, err = admin.Exec(ctx, "DROP DATABASE IF EXISTS "+d.Name); sqlState(err) == "55006" { // If a pooler still has sessions open, force the drop.
		_, err = admin.Exec(ctx, "DROP DATABASE "+d.Name+" WITH (FORCE)")
	}
	if err == nil && len(roles) > 0 {
		_, err = admin.Exec(ctx, "DROP ROLE IF EXISTS "+strings.Join(roles, ", "))
	}
	return err
}
