// This file moves the fleet's database to another server while its only daemon is stopped. No commit is lost, so
// the fleet keeps its generation and its commit witnesses.

package setup

import (
	"context"
	"errors"
	"net"
	"os"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
)

// Placement describes where the fleet's database is, and where it would go.
type Placement struct {
	Version int   // Version is the major version of the present server.
	Bytes   int64 // Bytes is the size of the present database.
	// Target is the new database, if the user has named a server.
	Target Target
	// IsThere reports that the new database is the present one.
	IsThere bool
	// Address is the HOST:PORT of the server that all daemons must reach. It is empty for a local one.
	Address string
}

const siteSQL = `
SELECT coordination.system_identifier(), current_database()::text, generation FROM coordination.cluster`

// onDatabase calls use with a connection of the owner of the database that a folder names.
func onDatabase(ctx context.Context, dir string, use func(*pgx.Conn) error) error {
	db, err := Database{}.logins(dir)
	if err != nil {
		return err
	}
	conn, err := connect(ctx, db.owner)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	return use(conn)
}

func siteOf(ctx context.Context, dir string) (s model.StoreSite, err error) {
	err = onDatabase(ctx, dir, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, siteSQL).Scan(&s.System, &s.Database, &s.Generation)
	})
	return s, err
}

// identityOf tells the database that a folder names from every other. Its site does not, because servers that come
// from one disk image have the same system identifier.
func identityOf(ctx context.Context, dir string) (identity string, err error) {
	const query = `
SELECT concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), oid) FROM pg_database
 WHERE datname = current_database()`
	err = onDatabase(ctx, dir, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, query).Scan(&identity) })
	return identity, err
}

// nameOneDatabase reports whether two folders name the same database.
func nameOneDatabase(ctx context.Context, dir, other string) (bool, error) {
	own, err := identityOf(ctx, dir)
	if err != nil {
		return false, err
	}
	theirs, err := identityOf(ctx, other)
	return own == theirs, err
}

// copyLogins gives another folder the fleet's logins. Keeping their passwords lets a second attempt use the roles
// that the first has created.
func copyLogins(from, to string) error {
	db, err := Database{}.logins(from)
	if err != nil {
		return err
	}
	return db.save(to)
}

// Place looks at the fleet's database, and at the server of d.Admin if there is one. It changes neither.
func (d Database) Place(ctx context.Context, f Fleet) (p Placement, err error) {
	err = onDatabase(ctx, f.Dir, func(conn *pgx.Conn) error {
		p.Address = addressOf(&conn.Config().Config)
		const query = "SELECT current_setting('server_version_num')::int / 10000, pg_database_size(current_database())"
		return conn.QueryRow(ctx, query).Scan(&p.Version, &p.Bytes)
	})
	if err != nil {
		return p, errDatabase.Wrap(err, "the fleet's database cannot be reached from here").
			Hinted("run the command on the server, while its PostgreSQL runs")
	}
	if d.Admin == "" {
		return p, nil
	}
	trial, err := os.MkdirTemp(f.Dir, ".draft-")
	if err != nil {
		return p, errFolder.Wrap(err, "")
	}
	defer os.RemoveAll(trial)
	if err := copyLogins(f.Dir, trial); err != nil {
		return p, err
	}
	if err := d.Redirect(ctx, trial, func(t Target) error { p.Target = t; return nil }); err != nil {
		return p, err
	}
	if p.Target.Tables > 0 {
		// If the fleet's roles cannot log in there, the tables are somebody else's, and the caller refuses them.
		p.IsThere, _ = nameOneDatabase(ctx, f.Dir, trial)
	}
	if admin, unread := pgconn.ParseConfig(d.Admin); unread == nil {
		p.Address = addressOf(admin)
	}
	return p, nil
}

// addressOf returns the address of a server, or "" if it is local or one of several.
func addressOf(cfg *pgconn.Config) string {
	for _, other := range cfg.Fallbacks {
		if other.Host != cfg.Host {
			return ""
		}
	}
	if isLocal(cfg.Host) {
		return ""
	}
	return net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port)))
}

// PrepareCopy creates the roles and an empty database on the server of d.Admin, and names it in the growth's draft.
// It first calls accept, which may refuse that database.
func (d Database) PrepareCopy(ctx context.Context, f Fleet, accept func(Target) error) error {
	draft := f.Draft().Dir
	if err := copyLogins(f.Dir, draft); err != nil {
		return err
	}
	err := d.Redirect(ctx, draft, func(t Target) error {
		d.Name = t.Name
		return accept(t)
	})
	if err != nil {
		return err
	}
	db, err := d.prepare(ctx, draft)
	if err == nil {
		db.close(ctx)
	}
	return err
}

// relocateSQL makes a complete copy the database that the daemons know. The events' transaction ids are those of
// the old server, so they get one of this server; seq keeps their order.
const relocateSQL = `
UPDATE coordination.cluster
   SET system_identifier = coordination.system_identifier(), timeline = coordination.timeline();
UPDATE coordination.fence
   SET system_identifier = coordination.system_identifier(), timeline = coordination.timeline();
UPDATE forge.outbox SET xid = pg_current_xact_id();
UPDATE forge.outbox_floor SET xid = '0', seq = 0;
ANALYZE`

// CopyDatabase replaces the content of the draft's database by that of the fleet's. It returns the sites of both.
func (f Fleet) CopyDatabase(ctx context.Context) (from, to model.StoreSite, err error) {
	draft := f.Draft().Dir
	if err := f.EmptyCopy(ctx); err != nil {
		return from, to, err
	}
	source, unreadSource := Database{}.logins(f.Dir)
	target, unreadTarget := Database{}.logins(draft)
	if err := errors.Join(unreadSource, unreadTarget); err != nil {
		return from, to, err
	}
	if from, err = siteOf(ctx, f.Dir); err == nil {
		err = fleetbackup.CopyDatabase(ctx, source.owner, target.owner, draft)
	}
	if err == nil {
		err = onDatabase(ctx, draft, func(conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, relocateSQL)
			return err
		})
	}
	if err == nil {
		to, err = siteOf(ctx, draft)
	}
	if err != nil {
		return from, to, errDatabase.Wrap(err, "the fleet's database was not copied").
			Hinted("correct the cause, and repeat the command")
	}
	return from, to, nil
}

// EmptyCopy drops the fleet's tables from the draft's database. It refuses if that is the fleet's own.
func (f Fleet) EmptyCopy(ctx context.Context) error {
	if !exists(ownerFile(f.Draft().Dir)) {
		return nil
	}
	isInUse, err := nameOneDatabase(ctx, f.Dir, f.Draft().Dir)
	if err != nil {
		return errDatabase.Wrap(err, "").Hinted("start both servers, and repeat the command")
	}
	if isInUse {
		return errDatabase.Because("the new database is the one that the fleet uses").Hinted("name another server")
	}
	err = onDatabase(ctx, f.Draft().Dir, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "DROP SCHEMA IF EXISTS forge, coordination CASCADE")
		return err
	})
	if err != nil {
		return errDatabase.Wrap(err, "the copy of the fleet's database was not emptied")
	}
	return nil
}

// RetireDatabase closes the database that the folder names to the daemons, unless that is the copy already.
// A daemon that is started with its old settings then cannot write there.
func (f Fleet) RetireDatabase(ctx context.Context) error {
	const tooManyConnections = "53300" // An earlier attempt has closed it.
	switch isCopy, err := nameOneDatabase(ctx, f.Dir, f.Draft().Dir); {
	case isCopy, sqlState(err) == tooManyConnections:
		return nil
	case err != nil:
		return err
	}
	return onDatabase(ctx, f.Dir, func(conn *pgx.Conn) error {
		name := pgx.Identifier{conn.Config().Database}.Sanitize()
		_, err := conn.Exec(ctx, "ALTER DATABASE "+name+" CONNECTION LIMIT 0")
		return err
	})
}
