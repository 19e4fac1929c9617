// This file reaches the new server as its administrator, and finds out what that server has.

package replicate

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recipe"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup/pglogin"
	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/store"
)

const connectLimit = 20 * time.Second

// target is the new server. Each step connects anew, so that a failover between two steps does no harm.
type target struct {
	admin     url.URL
	authority string // the certificates in PEM, or ""
}

func newTarget(address, authorityFile string) (*target, error) {
	login, err := pgurl.Parse(address)
	if err != nil {
		return nil, errRefused.Because("the URL of --postgres cannot be used: %v", err).Hinted("correct it")
	}
	u, err := url.Parse(login.URL())
	if err != nil || u.User == nil {
		return nil, errRefused.Because("--postgres is not like postgres://USER:PASSWORD@HOST:5432/postgres").
			Hinted("name the server and its administrator")
	}
	t, options := &target{admin: *u}, u.Query()
	if file := cmp.Or(authorityFile, options.Get("sslrootcert")); file != "" && file != "system" {
		if t.authority, err = recipe.ReadAuthority(file); err != nil {
			return nil, errRefused.Because("%v", err).Hinted("name the provider's certificate on this machine")
		}
		options.Set("sslrootcert", userinput.Path(file))
		if options.Get("sslmode") != "verify-full" {
			options.Set("sslmode", "verify-ca")
		}
	}
	t.admin.RawQuery = encode(options)
	if err := store.CheckDSN(t.admin.String()); err != nil {
		return nil, errRefused.Because("the URL of --postgres cannot be used: %v", err).Hinted("correct it")
	}
	return t, nil
}

// encode writes a space as %20, because libpq takes + literally.
func encode(options url.Values) string { return strings.ReplaceAll(options.Encode(), "+", "%20") }

func identifier(name string) string { return pgx.Identifier{name}.Sanitize() }

func literal(text string) string {
	return "E'" + strings.NewReplacer(`\`, `\\`, "'", "''").Replace(text) + "'"
}

func isDenied(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Code == "42501"
}

// connect opens a session in a database. The empty name stands for the one in the administrator's URL.
func (t *target) connect(ctx context.Context, database string) (*pgx.Conn, error) {
	address := t.admin
	if database != "" {
		options := address.Query()
		options.Del("dbname")
		address.Path, address.RawPath, address.RawQuery = "/"+database, "", encode(options)
	}
	var conn *pgx.Conn
	err := pglogin.AwaitReplay(ctx, address.String(), func(ctx context.Context) (err error) {
		limited, cancel := context.WithTimeout(ctx, connectLimit)
		defer cancel()
		conn, err = migrations.Connect(limited, address.String())
		return err
	})
	if err != nil && ctx.Err() == nil {
		return nil, errRefused.Because("this machine cannot log in to the new server: %v", err).
			Hinted("run the command on a machine of the fleet; for a private authority, add --authority FILE")
	}
	return conn, err
}

func (t *target) with(ctx context.Context, database string, use func(*pgx.Conn) error) error {
	conn, err := t.connect(ctx, database)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	return use(conn)
}

// exec runs statements in one transaction.
func (t *target) exec(ctx context.Context, database string, statements ...string) error {
	return t.with(ctx, database, func(conn *pgx.Conn) error { return exec(ctx, conn, statements...) })
}

func exec(ctx context.Context, conn *pgx.Conn, statements ...string) error {
	_, err := conn.Exec(ctx, strings.Join(statements, ";\n"))
	return err
}

// lock keeps a second run out, wherever it is started. A transaction holds the lock, so that no pooler keeps it.
func (t *target) lock(ctx context.Context, r record) (unlock func(), err error) {
	conn, err := t.connect(ctx, "")
	if err != nil {
		return nil, err
	}
	unlock = func() {
		// The errors are ignored, because the lock also ends with the connection.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = exec(ctx, conn, "ROLLBACK")
		_ = conn.Close(ctx)
	}
	var isOurs bool
	err = exec(ctx, conn, "BEGIN", "SET LOCAL idle_in_transaction_session_timeout = 0")
	if err == nil {
		key := literal(recordPrefix + r.Cluster + r.Environment)
		query := fmt.Sprintf("SELECT pg_try_advisory_xact_lock(hashtextextended(%s, 0))", key)
		// The simple protocol leaves no snapshot behind, which would keep the server from vacuuming.
		err = conn.QueryRow(ctx, query, pgx.QueryExecModeSimpleProtocol).Scan(&isOurs)
	}
	if err == nil && !isOurs {
		err = errFailed.Because("another command is moving %s", r.Environment).Hinted("wait for it to finish")
	}
	if err != nil {
		unlock()
		return nil, err
	}
	return unlock, nil
}

// server describes the new server.
type server struct {
	Major      int
	User       string
	MayCreate  bool // whether the administrator has CREATEROLE and CREATEDB
	Encrypted  bool
	Roles      []string
	Owners     map[string]string // the owner of each database
	Extensions []string          // those that can be created
	HasICU     bool
	Leftover   int64 // the size of an earlier attempt's database, which the rehearsal drops first
	// locales maps the source's names of locales to this server's, if it has them.
	locales  map[string]string
	meanings meanings
}

const serverSQL = `
SELECT json_build_object('major', current_setting('server_version_num')::int / 10000, 'user', session_user,
	'mayCreate', (SELECT rolsuper OR rolcreaterole AND rolcreatedb FROM pg_roles WHERE rolname = current_user),
	'roles', ARRAY(SELECT rolname FROM pg_roles), 'extensions', ARRAY(SELECT name FROM pg_available_extensions),
	'owners', (SELECT json_object_agg(datname, pg_get_userbyid(datdba)) FROM pg_database),
	'leftover', (SELECT pg_database_size(oid) FROM pg_database
		WHERE datname = $1 AND has_database_privilege(oid, 'CONNECT')),
	'hasICU', EXISTS (SELECT FROM pg_collation WHERE collprovider = 'i'))`

func (t *target) inspect(ctx context.Context, leftover string, old source) (s server, err error) {
	err = t.with(ctx, "", func(conn *pgx.Conn) error {
		if err := conn.QueryRow(ctx, serverSQL, leftover).Scan(&s); err != nil {
			return err
		}
		_, s.Encrypted = conn.PgConn().Conn().(*tls.Conn)
		if s.meanings, err = readMeanings(ctx, conn, old.Meanings); err != nil {
			return err
		}
		s.locales = map[string]string{}
		for _, name := range []string{old.Locale.Collate, old.Locale.Ctype} {
			for _, spelling := range spellings(name) {
				// Any role may set lc_time, and the server refuses a locale that its system lacks.
				if exec(ctx, conn, "SELECT set_config('lc_time', "+literal(spelling)+", true)") == nil {
					s.locales[name] = spelling
					break
				}
			}
		}
		return ctx.Err()
	})
	return s, err
}

// spellings returns the names that a locale has on different systems.
func spellings(name string) []string {
	return []string{name, strings.Replace(name, ".utf8", ".UTF-8", 1), strings.Replace(name, ".UTF-8", ".utf8", 1)}
}
