// This file creates the two PostgreSQL roles and the database. The administrator need not be a superuser.

package setup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup/pglogin"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/store"
)

// Database says where PostgreSQL is. The first run needs either Admin, or both Owner and App.
type Database struct {
	Admin      string // URL of a user who may create roles and databases; it is never stored
	Name       string
	Owner, App string // connection strings for existing PostgreSQL roles

	tenant string // tenant is the suffix that a pooler requires after each role name, such as .PROJECT.
}

// withTenant detects whether the database administrator's user name has a tenant suffix, as in the ROLE.PROJECT
// form that Supabase's pooler requires. It asks the server, because the dot could also be part of the role's name.
func (d Database) withTenant(ctx context.Context) Database {
	cfg, err := pgconn.ParseConfig(d.Admin)
	if d.Admin == "" || err != nil || !strings.Contains(cfg.User, ".") {
		return d
	}
	var role string
	if conn, err := connect(ctx, d.Admin); err == nil { // An error is ignored here, because a later step connects again and reports it.
		defer conn.Close(context.WithoutCancel(ctx))
		_ = conn.QueryRow(ctx, "SELECT session_user").Scan(&role)
	}
	d.tenant = tenantOf(cfg, role)
	return d
}

// tenantOf returns the ".PROJECT" suffix of the login's user name, or "" if there is none. Connection poolers such as Supabase's
// require user names of the form ROLE.PROJECT. If `role` is empty, tenantOf recognizes Supabase's pooler by its host name instead.
func tenantOf(login *pgconn.Config, role string) string {
	dot := strings.LastIndex(login.User, ".")
	if dot > 0 && (login.User[:dot] == role || role == "" && strings.HasSuffix(login.Host, ".pooler.supabase.com")) {
		return login.User[dot:]
	}
	return ""
}

// ErrNoDatabase means that no database was specified, either in the command's flags or by an earlier invocation.
var ErrNoDatabase = errors.New("no database is given")

// database is a prepared database, connected as its owner.
type database struct {
	owner, app string
	conn       *pgx.Conn
	store      *store.Store // store is set after the migrations have run.
}

func ownerFile(dir string) string { return filepath.Join(dir, "postgres", "owner.url") }
func appFile(dir string) string   { return filepath.Join(dir, "postgres", "app.url") }

func readDSN(file string) (string, error) {
	return config.DSN{Ref: config.SecretRef{Source: config.FromFile, Name: file}}.Read()
}

// logins returns the connection strings of Forgeyard's two PostgreSQL roles. It saves each new
// password to a file before that password is set in PostgreSQL.
func (d Database) logins(dir string) (db *database, err error) {
	db = &database{}
	for _, role := range []struct {
		name, file, given string
		dsn               *string
	}{{migrations.OwnerRole, ownerFile(dir), d.Owner, &db.owner}, {migrations.AppRole, appFile(dir), d.App, &db.app}} {
		switch {
		case role.given != "":
			*role.dsn = role.given
		case exists(role.file):
			*role.dsn, err = readDSN(role.file)
			// Rebuild the PostgreSQL role's URL from the administrator's URL, because an earlier setup attempt may
			// have saved a URL for the wrong server.
			if err == nil && d.Admin != "" && !exists(filepath.Join(dir, "pki")) {
				*role.dsn, err = d.roleURL(role.name+d.tenant, passwordOf(*role.dsn))
			}
		case d.Admin == "":
			return nil, ErrNoDatabase
		default:
			*role.dsn, err = d.roleURL(role.name+d.tenant, rand.Text())
		}
		if err == nil {
			if *role.dsn, err = keepFiles(dir, strings.TrimSuffix(filepath.Base(role.file), ".url"), *role.dsn); err != nil {
				return nil, err
			}
			err = store.CheckDSN(*role.dsn)
		}
		if err != nil {
			return nil, store.ErrDSN.Wrap(err, "the database URL for the role %s cannot be built", role.name)
		}
	}
	return db, nil
}

func (db *database) save(dir string) error {
	return errors.Join(replace(ownerFile(dir), []byte(db.owner+"\n"), 0o600), replace(appFile(dir), []byte(db.app+"\n"), 0o600))
}

// saveGenerated saves newly generated database passwords at once, because they exist nowhere else. It does
// nothing if the user supplied the connection URLs. Those are saved only after a login with them has succeeded.
func (d Database) saveGenerated(db *database, dir string) error {
	if d.Owner != "" {
		return nil
	}
	return db.save(dir)
}

// roleURL returns the administrator's URL with the user, password and database replaced. Options such as sslmode are kept.
func (d Database) roleURL(role, password string) (string, error) {
	login, err := pgurl.Parse(d.Admin)
	if err != nil {
		return "", fmt.Errorf("--postgres: %w", err)
	}
	login["user"], login["password"], login["dbname"] = role, password, d.Name
	return login.URL(), nil
}

func passwordOf(dsn string) string {
	cfg, err := pgconn.ParseConfig(dsn)
	if err != nil {
		return ""
	}
	return cfg.Password
}

// statement is an SQL statement with a query that tells whether it can be skipped.
type statement struct {
	sql, done string
	// plain is the same statement as the field sql, but with the plaintext password instead of its hash.
	// It is empty if the statement sets no password.
	plain string
}

func (db *database) statements() ([]statement, error) {
	cfg, err := pgconn.ParseConfig(db.owner)
	if err != nil {
		return nil, err
	}
	role := func(name, dsn string) statement {
		return statement{
			"CREATE ROLE " + name + " LOGIN PASSWORD '" + pglogin.ScramVerifier(passwordOf(dsn)) + "'",
			"SELECT EXISTS (SELECT FROM pg_roles WHERE rolname = '" + name + "')",
			"CREATE ROLE " + name + " LOGIN PASSWORD E'" + strings.NewReplacer(`\`, `\\`, "'", "''").Replace(passwordOf(dsn)) + "'",
		}
	}
	const owner, app = migrations.OwnerRole, migrations.AppRole
	created := "SELECT EXISTS (SELECT FROM pg_database WHERE datname = '" + strings.ReplaceAll(cfg.Database, "'", "''") + "')"
	return []statement{
		role(app, db.app), role(owner, db.owner),
		{sql: "GRANT " + app + " TO " + owner, done: "SELECT pg_has_role('" + owner + "', '" + app + "', 'USAGE')"},
		// PostgreSQL lets a user create a database owned by a role only if the user is a member of that role.
		{sql: pglogin.GrantToSelf(owner), done: created + " OR pg_has_role('" + owner + "', 'USAGE')"},
		// Use template0, because the server's default encoding may not be UTF8, and only template0 allows choosing a different one.
		{sql: "CREATE DATABASE " + pgx.Identifier{cfg.Database}.Sanitize() + " OWNER " + owner + " ENCODING 'UTF8' TEMPLATE template0", done: created},
	}, nil
}

// SQL saves the roles' passwords in dir and returns the statements that a DBA must run. It connects to nothing.
func (d Database) SQL(dir string) (string, error) {
	if admin, err := pgconn.ParseConfig(d.Admin); err == nil {
		d.tenant = tenantOf(admin, "")
	}
	db, err := d.logins(dir)
	if err != nil {
		return "", err
	}
	all, err := db.statements()
	if err != nil {
		return "", err
	}
	text := "-- Run as a user with CREATEROLE and CREATEDB, outside a transaction.\n"
	cfg, err := pgconn.ParseConfig(db.owner)
	if err != nil {
		return "", err
	}
	neon := strings.HasSuffix(cfg.Host, ".neon.tech")
	if neon {
		text += "-- Neon refuses password hashes, so these statements hold the passwords. Keep them secret.\n"
	}
	for _, s := range all {
		if neon && s.plain != "" {
			s.sql = s.plain
		}
		text += s.sql + ";\n"
	}
	return text, d.saveGenerated(db, dir)
}

// checkAdmin refuses an administrator's URL that the driver would misread.
func (d Database) checkAdmin() error {
	if err := store.CheckDSN(d.Admin); err != nil {
		return store.ErrDSN.Wrap(err, "the URL of --postgres cannot be read").Hinted("correct the URL; nothing was changed")
	}
	return nil
}

func connect(ctx context.Context, dsn string) (*pgx.Conn, error) {
	if err := store.CheckDSN(dsn); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	return migrations.Connect(ctx, dsn)
}

// prepare creates whatever Forgeyard still lacks in PostgreSQL. It needs the administrator's login
// only if Forgeyard's own database roles cannot log in yet.
func (d Database) prepare(ctx context.Context, dir string) (*database, error) {
	db, err := d.withTenant(ctx).logins(dir)
	if err != nil {
		return nil, err
	}
	if err = db.logIn(ctx); err != nil && d.Admin != "" {
		if err := d.checkAdmin(); err != nil {
			return nil, err
		}
		if err := d.saveGenerated(db, dir); err != nil {
			return nil, err
		}
		if err := db.administer(ctx, d.Admin); err != nil {
			return nil, errDatabase.Wrap(err, "")
		}
		if err = pglogin.AwaitReplay(ctx, db.owner, db.logIn); sqlState(err) == "28P01" {
			return nil, errRoleExists.Wrap(err, "")
		}
	}
	if err != nil {
		return nil, errDatabase.Wrap(err, "a PostgreSQL role cannot log in")
	}
	if err := db.save(dir); err != nil {
		db.close(ctx)
		return nil, err
	}
	return db, nil
}

func (db *database) logIn(ctx context.Context) error {
	app, err := connect(ctx, db.app)
	if err != nil {
		return err
	}
	if err := app.Close(ctx); err != nil {
		return err
	}
	db.conn, err = connect(ctx, db.owner)
	return err
}

func (db *database) administer(ctx context.Context, adminURL string) error {
	all, err := db.statements()
	if err != nil {
		return err
	}
	admin, err := connect(ctx, adminURL)
	if err != nil {
		return err
	}
	defer admin.Close(context.WithoutCancel(ctx))
	for _, s := range all {
		var done bool
		if err = admin.QueryRow(ctx, s.done).Scan(&done); err == nil && !done {
			if _, err = admin.Exec(ctx, s.sql); s.plain != "" && pglogin.RefusesHashes(err) {
				_, err = admin.Exec(ctx, s.plain)
			}
			// The server's default locale requires another encoding, so retry with the locale C.
			if strings.HasPrefix(s.sql, "CREATE DATABASE") && sqlState(err) == "22023" {
				_, err = admin.Exec(ctx, s.sql+" LOCALE 'C'")
			}
		}
		if err != nil {
			what, _, _ := strings.Cut(s.sql, " LOGIN")
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return nil
}

func sqlState(err error) string {
	if e := (*pgconn.PgError)(nil); errors.As(err, &e) {
		return e.Code
	}
	return ""
}

// claimedBy returns the cluster that the database belongs to, or zero for a new database.
func (db *database) claimedBy(ctx context.Context) (id fsm.ClusterID, err error) {
	var text string
	err = db.conn.QueryRow(ctx, "SELECT cluster_id FROM coordination.cluster").Scan(&text)
	if errors.Is(err, pgx.ErrNoRows) || sqlState(err) == "42P01" {
		return id, nil
	}
	if err != nil {
		return id, errDatabase.Wrap(err, "")
	}
	return fsm.ParseClusterID(text)
}

// open migrates the database and claims it for the cluster.
func (db *database) open(ctx context.Context, id fsm.ClusterID) (err error) {
	cfg := store.Config{Owner: db.owner, App: db.app, Cluster: id, Name: "init", Connections: config.MinConnections}
	if db.store, err = store.Open(ctx, cfg); err != nil {
		return err
	}
	return db.store.Migrate(ctx)
}

func (db *database) close(ctx context.Context) {
	if db.store != nil {
		db.store.Close()
	}
	_ = db.conn.Close(context.WithoutCancel(ctx)) // The error is ignored, because no transaction is open.
}
