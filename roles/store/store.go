// Package store provides all access to PostgreSQL. It manages the connection pools, fences the writes of roles, and
// classifies the outcome of failed writes.
//
// migrations/DESIGN.md explains the design of a fenced write.
package store

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/lookup"
)

// Config configures a Store.
type Config struct {
	Owner  string // Owner is the DSN of forgeyard_owner. It may be empty if this node never migrates.
	App    string // App is the DSN of forgeyard_app.
	Direct string // Direct is like App, but bypasses any pooler. It is used to raise fences and to probe, and defaults to App.

	Cluster fsm.ClusterID // Cluster is the cluster to which the database must belong.
	Name    string        // Name identifies this node in pg_stat_activity.

	// Connections limits the connections of this node, and is divided among its pools. It defaults to 25.
	Connections int

	// MaxConns overrides the number of connections for work other than fenced writes. By default, that work gets 8 of the node's 25 connections.
	MaxConns int
	// FencedConns overrides the number of connections for fenced writes. By default they get 6 of the
	// Store's 25 connections. A third of the fenced connections is reserved for the scheduler.
	FencedConns int

	// Warm lists SQL statements to prepare in advance on every connection for fenced writes. They are the
	// first ones that a daemon runs when it takes over a role.
	Warm []string

	Timeout       time.Duration // Timeout limits the wait for a connection, and separately the work on it. It defaults to 5 s.
	ProbeInterval time.Duration // ProbeInterval is the time between write probes. It defaults to 1 s.

	Logger *slog.Logger     // Logger may be nil, which discards the log.
	Now    func() time.Time // Now defaults to time.Now. Its results must have a monotonic clock reading.

	// Witness lets the Store detect and refuse a PostgreSQL server that has lost acknowledged commits. If
	// it is nil, the only protection is the fence's check of PostgreSQL's timeline.
	Witness *Witness

	Dial Dial // Dial connects to the server. It defaults to a dialer with a timeout.

	// Observe, if set, is called once for each fenced operation, with the caller's context, just before the operation
	// returns. It is meant for metrics and traces. It must not block, and must be safe for concurrent use.
	Observe func(ctx context.Context, op Operation)
}

// Dial opens a connection to a server, as net.Dialer.DialContext does.
type Dial = func(ctx context.Context, network, addr string) (net.Conn, error)

// Store is a node's handle on its cluster's database. Its methods are safe for concurrent use, and each returns by its
// deadline.
type Store struct {
	cfg      Config
	app      *pgxpool.Pool // for reads and unfenced writes
	fenced   *pgxpool.Pool // for fenced writes
	reserved *pgxpool.Pool // for raising and asserting fences, and for the probe
	leases   *pgxpool.Pool // the connection pool for storing agents' reports about job leases
	appProbe *pgxpool.Pool // probes the app DSN; nil if that equals the direct DSN
	probe    *prober
	sockets  *sockets
	order    hostOrder
	names    lookup.Cache
	opened   atomic.Bool // set once all pools exist
	shares   *shares     // each role's share of the fenced pool

	settings       map[*pgxpool.Pool]settings
	behindPooler   atomic.Bool // set if the app DSN leads through a pooler
	history        history
	directSettings settings
	close          sync.Once
}

// Open prepares the pools and starts the writability probe. It fails only on a
// malformed configuration: a server that is down is found by the probe, and
// calls fail with ErrUnavailable until it is back.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	if cfg.Cluster.IsZero() {
		return nil, fmt.Errorf("store: Config.Cluster is required")
	}
	cfg.Direct = cmp.Or(cfg.Direct, cfg.App)
	cfg.Connections = cmp.Or(cfg.Connections, defaultConnections)
	sizes := divide(cfg.Connections)
	cfg.MaxConns = cmp.Or(cfg.MaxConns, sizes.app)
	cfg.FencedConns = cmp.Or(cfg.FencedConns, sizes.fenced)
	cfg.Timeout = cmp.Or(cfg.Timeout, 5*time.Second)
	cfg.ProbeInterval = cmp.Or(cfg.ProbeInterval, time.Second)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Observe == nil {
		cfg.Observe = func(context.Context, Operation) {}
	}
	s := &Store{cfg: cfg, sockets: newSockets(), shares: newShares(cfg.FencedConns), settings: map[*pgxpool.Pool]settings{}}
	pools := []poolSpec{
		{is: &s.app, kind: "app", size: cfg.MaxConns, idle: 1},
		// Keep an idle session for each role, because all roles need one at once after a failover. Opening and
		// preparing a session would take longer than the failover itself. Make PostgreSQL's lock timeout shorter than
		// the client's timeout. A client timeout leaves a write's outcome unknown, which revokes the role's guard.
		{is: &s.fenced, kind: "fenced", size: cfg.FencedConns, idle: min(len(fsm.Roles()), cfg.FencedConns),
			warm: true, queues: true, lockTimeout: cfg.Timeout * 4 / 5},
		{is: &s.reserved, kind: "reserved", size: sizes.reserved, idle: 1, direct: true},
		{is: &s.leases, kind: "leases", size: sizes.leases, idle: 1, queues: true, planOnce: true},
	}
	if cfg.Direct != cfg.App {
		pools = append(pools, poolSpec{is: &s.appProbe, kind: "probe", size: 1})
	}
	for _, spec := range pools {
		if err := s.openPool(ctx, spec); err != nil {
			s.closePools()
			return nil, err
		}
	}
	s.opened.Store(true)
	s.probe = newProber(cfg, s.writeProbe)
	s.probe.start()
	return s, nil
}

// Close stops the probe and closes the pools. It waits for connections that are in use, so cancel their users first.
func (s *Store) Close() {
	s.close.Do(func() {
		s.probe.stop()
		s.closePools()
	})
}

func (s *Store) pools() []*pgxpool.Pool {
	return slices.DeleteFunc([]*pgxpool.Pool{s.app, s.fenced, s.reserved, s.leases, s.appProbe}, func(p *pgxpool.Pool) bool { return p == nil })
}

func (s *Store) closePools() {
	for _, p := range s.pools() {
		p.Close()
	}
}

// Writable reports whether this node's last write probe succeeded, and for how long that result has been unchanged. A
// result older than three probe intervals counts as a failure.
func (s *Store) Writable() (ok bool, since time.Duration) { return s.probe.state() }
