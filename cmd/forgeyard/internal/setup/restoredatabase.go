// The database into which a fleet is restored.

package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Target describes the database of a restore.
type Target struct {
	Name, Server string
	Version      int // the server's major version
	Tables       int
	Local        bool // other machines cannot use its address
	Unchanged    bool // the folder names it already
}

func (t Target) String() string { return t.Name + " on " + t.Server }

// Redirect makes a restored folder name this database, if accept agrees. It does not change the database. The roles keep their
// passwords, in case the old server has survived. Without a name, the database keeps its name too.
func (d Database) Redirect(ctx context.Context, dir string, accept func(Target) error) error {
	db, err := Database{Owner: d.Owner, App: d.App}.logins(dir)
	if err != nil {
		return err
	}
	login := db.owner
	if d.Owner == "" {
		if login, err = d.moveLogins(db); err != nil {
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
	if sqlState(err) == "3D000" && d.Owner == "" { // the database does not exist
		conn, err = connect(ctx, d.Admin)
	}
	if err == nil {
		defer conn.Close(context.WithoutCancel(ctx))
		err = conn.QueryRow(ctx, `SELECT current_setting('server_version_num')::int / 10000, count(*) FROM pg_tables
			WHERE current_database() = $1 AND schemaname NOT IN ('pg_catalog', 'information_schema')`, t.Name).Scan(&t.Version, &t.Tables)
	}
	if err != nil {
		return errDatabase.Wrap(err, "PostgreSQL cannot be asked").Hinted("correct the URL; the user of --postgres needs CREATEROLE and CREATEDB")
	}
	if err := accept(t); err != nil {
		return err
	}
	return db.save(dir)
}

// moveLogins points both roles at the administrator's server, and returns the administrator's URL of their database.
func (d Database) moveLogins(db *database) (adminURL string, err error) {
	old, unread := pgconn.ParseConfig(db.owner)
	admin, err := pgconn.ParseConfig(d.Admin)
	if err := errors.Join(unread, err); err != nil {
		return "", err
	}
	d.Name = cmp.Or(d.Name, old.Database)
	db.owner, _ = d.roleURL(migrations.OwnerRole, old.Password) // the last call returns the same error
	db.app, _ = d.roleURL(migrations.AppRole, passwordOf(db.app))
	return d.roleURL(admin.User, admin.Password)
}

// Load creates the roles and the database that the folder names, and loads a snapshot's dump.
func (d Database) Load(ctx context.Context, dir string, s fleetbackup.Snapshot) error {
	db, err := Database{Admin: d.Admin}.prepare(ctx, dir)
	if err != nil {
		return err
	}
	defer db.close(ctx)
	if err := s.Load(ctx, db.owner); err != nil {
		return errDatabase.Wrap(err, "the dump was not loaded").Hinted("fix the cause, such as a missing role or extension, and repeat the command")
	}
	return nil
}
