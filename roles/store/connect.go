// This file opens the pools, checks each new session before it is used, and runs migrations.

package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/forgeyard/forgeyard/migrations"
)

// These timeouts apply to every session, so that the server cleans up after a client that hangs.
//
// An unreachable server is detected by the short timeout for dialling. A server that accepts the connection but starts
// the session slowly is overloaded, and gets a longer timeout: giving up early would waste its work, and the retry
// would add more load. The waiting caller has its own deadline, and a late session serves the next caller. See hosts.go
// for DSNs with several hosts.
const (
	connectTimeout   = 3 * time.Second
	beginTimeout     = 10 * time.Second
	statementTimeout = 10 * time.Second
	idleInTxTimeout  = 5 * time.Second
)

// burstIdle is how long the app pool keeps an idle connection. It is short, so that a daemon does not hold on to all
// the connections from its largest burst of requests. The other pools are small, and keep their connections open.
const burstIdle = 15 * time.Second

var errReadOnlyServer = errors.New("the PostgreSQL server is read-only")

// poolSpec holds the settings of one PostgreSQL connection pool.
type poolSpec struct {
	is   **pgxpool.Pool
	kind string
	// size is the maximum number of connections. idle is how many are kept open while unused, so that a
	// newly assigned role does not have to wait for a connection.
	size, idle  int
	direct      bool // whether the pool uses the direct DSN, which bypasses any connection pooler
	warm        bool
	queues      bool // set for a pool that polls tables of short-lived rows; it turns off bitmap scans, which would keep rereading dead rows
	planOnce    bool // whether the pool's statements are planned once, with a generic plan, instead of at every call
	lockTimeout time.Duration
}

// openPool creates a connection pool that calls Store.admit to check each new session.
func (s *Store) openPool(ctx context.Context, spec poolSpec) error {
	kind, size, idle, dsn := spec.kind, spec.size, spec.idle, s.cfg.App
	if spec.direct {
		dsn = s.cfg.Direct
	}
	cfg, err := parseDSN(dsn)
	if err != nil {
		refusal := ErrDSN.Wrap(CheckDSN(dsn), "the %s DSN cannot be read", kind)
		if errors.As(err, new(*fs.PathError)) {
			refusal = refusal.Hinted("a file that it names, such as sslrootcert, must be on this host, and readable by the daemon's user")
		}
		return refusal
	}
	cfg.MaxConns, cfg.MinIdleConns = int32(size), int32(idle)
	cfg.MaxConnLifetime, cfg.MaxConnLifetimeJitter = time.Hour, 10*time.Minute
	cfg.MaxConnIdleTime = 10 * time.Minute
	if kind == "app" {
		cfg.MaxConnIdleTime, cfg.HealthCheckPeriod = burstIdle, burstIdle/3
		cfg.MinConns = int32(idle) // Keep a minimum of sessions open. Otherwise an idle daemon would keep closing and reopening its last one.
	}
	cfg.PingTimeout = connectTimeout
	cfg.ConnConfig.LookupFunc = s.names.Host
	useDefaultTimeout := cfg.ConnConfig.ConnectTimeout == 0 // Use our default only if the DSN sets no connect_timeout.
	if useDefaultTimeout {
		cfg.ConnConfig.ConnectTimeout = beginTimeout
		cfg.ConnConfig.DialFunc = (&net.Dialer{Timeout: connectTimeout}).DialContext
	}
	if s.cfg.Dial != nil {
		cfg.ConnConfig.DialFunc = s.cfg.Dial
	}
	if dsn == "" { // Reject an empty DSN, with which the driver would connect to whatever server is on libpq's default socket.
		cfg.ConnConfig.Host, cfg.ConnConfig.Fallbacks = "/not-configured", nil
		cfg.ConnConfig.DialFunc = func(context.Context, string, string) (net.Conn, error) { return nil, errNoDSN }
	}
	severalHosts := migrations.HasSeveralHosts(&cfg.ConnConfig.Config)
	cfg.ConnConfig.DialFunc = s.sockets.track(cfg.ConnConfig.DialFunc, severalHosts)
	if _, ok := cfg.ConnConfig.RuntimeParams["application_name"]; !ok {
		cfg.ConnConfig.RuntimeParams["application_name"] = strings.Join(strings.Fields("forgeyard "+s.cfg.Name+" "+kind), " ")
	}
	// The app DSN may lead through a transaction pooler only if a separate direct DSN is configured.
	mayPool := dsn != s.cfg.Direct
	set := takeSettings(cfg.ConnConfig, spec, mayPool)
	if spec.direct {
		s.directSettings = set
	}
	// Validate each new connection. With several hosts in the DSN, that selects the writable one. With one host, it keeps the sessions of a demoted,
	// read-only server out of the pool.
	cfg.ConnConfig.ValidateConnect = s.validate
	if severalHosts {
		s.order.watch(cfg.ConnConfig)
	}
	if useDefaultTimeout && severalHosts {
		(&adaptiveTimeout{}).install(cfg)
	}
	before := cfg.BeforeConnect
	cfg.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) error {
		s.order.sort(c)
		if mayPool && s.behindPooler.Load() {
			c.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe // Use unnamed prepared statements, because a transaction pooler keeps no session state.
		}
		if before == nil {
			return nil
		}
		return before(ctx, c)
	}
	cfg.AfterConnect = func(ctx context.Context, c *pgx.Conn) error { return s.admit(ctx, c, set, mayPool, spec.warm) }
	p, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return fmt.Errorf("%s pool: %w", kind, err)
	}
	*spec.is, s.settings[p] = p, set
	return nil
}

var errNoDSN = errors.New("postgres.app is not set")

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }

func writable(ctx context.Context, c *pgconn.PgConn) error {
	if err := pgconn.ValidateConnectTargetSessionAttrsReadWrite(ctx, c); err != nil {
		return errors.Join(errReadOnlyServer, err)
	}
	return nil
}

// admitDirect checks and configures a session that uses the direct DSN and belongs to no pool.
func (s *Store) admitDirect(ctx context.Context, c *pgx.Conn) error {
	return s.admit(ctx, c, s.directSettings, false, false)
}

// admit checks a new session and applies its settings.
func (s *Store) admit(ctx context.Context, c *pgx.Conn, set settings, mayPool, warm bool) error {
	ctx, cancel := context.WithTimeout(ctx, beginTimeout) // Add a timeout, because the pool calls this without a deadline.
	defer cancel()
	pid, err := s.checkDatabase(ctx, c)
	switch proxied := pid != c.PgConn().PID(); {
	case err != nil:
		return err
	case mayPool && c.Config().DefaultQueryExecMode == pgx.QueryExecModeCacheDescribe && s.behindPooler.Load():
		return nil // Behind a pooler, session settings would not last, so each transaction applies them instead.
	case mayPool && proxied:
		// Assume that the connection pooler runs in transaction mode, because the mode of a busy pooler cannot be detected reliably. Anything that works in
		// transaction mode works in every mode.
		s.behindPooler.Store(true)
		return errUsePoolerMode
	case proxied:
		if err := s.rejectPooler(ctx, c); err != nil {
			return err
		}
	}
	configure := func() error {
		_, err := c.Exec(ctx, settingsSQL, pgx.QueryExecModeExec, set.names, set.values, false)
		return err
	}
	if err := configure(); err != nil || !warm {
		return err
	}
	if err := s.warm(ctx, c); err != nil {
		return err
	}
	return configure()
}

const admitSQL = `
SELECT pg_backend_pid(), current_user, n.nspowner::regrole::text, pg_has_role(current_user, n.nspowner, 'MEMBER'),
       pg_has_role(n.nspowner, current_user, 'USAGE') OR pg_has_role(n.nspowner, 'pg_signal_backend', 'USAGE'),
       (SELECT cluster_id FROM coordination.cluster), to_regclass('coordination.witness') IS NOT NULL
  FROM pg_namespace n WHERE n.nspname = 'coordination'`

// checkDatabase verifies that the database belongs to this cluster, and that the user cannot disable the fence. It
// returns the backend's process ID.
func (s *Store) checkDatabase(ctx context.Context, c *pgx.Conn) (pid uint32, err error) {
	if err := checkEncoding(c); err != nil {
		return 0, err
	}
	var user, schemaOwner string
	var mighty, endable, witnessed bool
	var owner *string
	err = c.QueryRow(ctx, admitSQL, pgx.QueryExecModeExec).Scan(&pid, &user, &schemaOwner, &mighty, &endable, &owner, &witnessed)
	switch code, database := state(err), c.Config().Database; {
	case code == "42P01" || code == "3F000" || errors.Is(err, pgx.ErrNoRows):
		err = ErrNotMigrated.Wrap(err, "the database %q has no Forgeyard schema", database)
	case code == "42501":
		err = ErrDSN.Wrap(err, "the user %q may not use the database %q", c.Config().User, database)
	case err != nil:
	case mighty:
		err = ErrAppPrivileges.Because("the user %q has too many privileges: it may change the schema", user)
	case owner == nil:
		err = ErrNotMigrated.Because("the database %q was migrated but belongs to no cluster yet", database)
	case *owner != s.cfg.Cluster.String():
		err = ErrOtherCluster.Because("the database %q belongs to cluster %s, but this node belongs to %s", database, *owner, s.cfg.Cluster)
	case !witnessed && s.cfg.Witness != nil:
		err = ErrNotMigrated.Because("the database %q lacks the migrations of this Forgeyard version", database)
	case !endable:
		err = ErrOwnerPrivileges.Because("a daemon that takes over a role would be unable to terminate its predecessor's sessions; "+
			"as a PostgreSQL administrator run: GRANT %s TO %s",
			pgx.Identifier{user}.Sanitize(), schemaOwner)
	}
	return pid, err
}

// checkEncoding returns ErrEncoding for a session that does not exchange text as UTF-8, which the driver needs.
// A session has its database's encoding unless client_encoding is set.
func checkEncoding(c *pgx.Conn) error {
	session, database := c.PgConn().ParameterStatus("client_encoding"), c.PgConn().ParameterStatus("server_encoding")
	switch {
	case session == "UTF8":
		return nil
	case database == "UTF8":
		return ErrEncoding.Because("sessions of the user %q have the client_encoding %s, not UTF8", c.Config().User, session).
			Hinted("add client_encoding=UTF8 to the connection string, or remove that setting from the role, the database or the server")
	}
	return ErrEncoding.Because("the database %q has the encoding %s, not UTF8", c.Config().Database, database)
}

// rejectPooler returns an error if c goes through a transaction pooler. It is called when the PostgreSQL backend's process
// ID differs from the one in the handshake, but a harmless proxy can cause that too. So it keeps a transaction open on a
// second connection. A pooler gives that transaction c's backend, and c's next query then reports a different process ID.
func (s *Store) rejectPooler(ctx context.Context, c *pgx.Conn) error {
	cfg := c.Config().Copy()
	other, err := pgx.ConnectConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer other.Close(context.WithoutCancel(ctx))
	var before, after uint32
	if err := c.QueryRow(ctx, "SELECT pg_backend_pid()", pgx.QueryExecModeExec).Scan(&before); err != nil {
		return err
	}
	tx, err := other.Begin(ctx)
	if err != nil {
		return err
	}
	defer rollback(ctx, tx)
	if _, err := tx.Exec(ctx, "SELECT 1", pgx.QueryExecModeExec); err != nil {
		return err
	}
	if err := c.QueryRow(ctx, "SELECT pg_backend_pid()", pgx.QueryExecModeExec).Scan(&after); err != nil {
		return err
	}
	if before != after {
		return ErrPooler.Because("the PostgreSQL backend's pid changed from %d to %d between two transactions of one session", before, after)
	}
	return nil
}

// rollback rolls a transaction back even if ctx is cancelled, so that a cancelled request leaks no session.
func rollback(ctx context.Context, tx pgx.Tx) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), connectTimeout)
	defer cancel()
	// The error is ignored, because a failed rollback closes the connection, which ends the transaction too.
	_ = tx.Rollback(ctx)
}

// Migrate brings the database to this binary's schema version and records this cluster as its owner. It refuses another cluster's database before it changes
// anything, and one whose schema is newer than this binary.
func (s *Store) Migrate(ctx context.Context) error { return s.MigrateWith(ctx) }

// MigrateWith is like Migrate, but then also applies the migrations of the given modules.
func (s *Store) MigrateWith(ctx context.Context, extra ...migrations.Module) error {
	if err := s.checkOwnership(ctx, false); err != nil {
		return err
	}
	ran, err := migrations.UpWith(ctx, migrations.Config{Owner: s.cfg.Owner, Direct: cmp.Or(s.cfg.Direct, s.cfg.Owner), Name: s.cfg.Name}, extra...)
	if err != nil {
		return explainMigration(err)
	}
	if ran > 0 {
		s.cfg.Logger.Info("database migrated", "migrations", ran)
	}
	if err := s.checkOwnership(ctx, true); err != nil {
		return err
	}
	s.probe.kick()
	return nil
}

// checkOwnership returns an error if the database belongs to another cluster. If claim is true, it
// assigns an unclaimed database to this cluster. It connects as the PostgreSQL role that owns the schema.
func (s *Store) checkOwnership(ctx context.Context, claim bool) error {
	conn, err := migrations.Connect(ctx, s.cfg.Owner)
	if err != nil {
		return explain(err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	var owner string
	if claim {
		err = conn.QueryRow(ctx, "SELECT coordination.claim($1)", s.cfg.Cluster.String()).Scan(&owner)
	} else {
		err = conn.QueryRow(ctx, "SELECT cluster_id FROM coordination.cluster").Scan(&owner)
		if code := state(err); code == "42P01" || code == "3F000" || errors.Is(err, pgx.ErrNoRows) {
			// The database belongs to no cluster yet. Refuse a wrong encoding now, before any data is written.
			return checkEncoding(conn)
		}
	}
	if err != nil {
		return explain(fmt.Errorf("read the database's cluster ID: %w", err))
	}
	if owner != s.cfg.Cluster.String() {
		return ErrOtherCluster.Because("the database %q belongs to cluster %s, but this node belongs to %s", conn.Config().Database, owner, s.cfg.Cluster)
	}
	return nil
}
