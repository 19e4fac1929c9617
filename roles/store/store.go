// Package store is the only way to PostgreSQL: pools, fences, and what is known after a failed write.
//
// DESIGN.md in migrations tells why a fenced write has the form it has.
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

// Config says where the database is and how much of it to use.
type Config struct {
	Owner  string // DSN of forgeyard_owner; only Migrate uses it, "" when this node never migrates
	App    string // DSN of forgeyard_app
	Direct string // DSN of forgeyard_app without a pooler between: raising, probing; "" = App

	Cluster fsm.ClusterID // the database must belong to it
	Name    string        // label of this node in pg_stat_activity

	// Connections limits the connections of this node, and is divided among its pools. It defaults to 25.
	Connections int

	MaxConns    int // MaxConns overrides the connections for unfenced work, by default 8 of 25.
	FencedConns int // FencedConns overrides those for fenced writes, by default 6 of 25. A third of them is kept for the scheduler.

	// Warm are the statements that a role which comes to this node begins with;
	// each session for fenced writes has planned them before it is used.
	Warm []string

	Timeout       time.Duration // bounds the wait for a connection, and what is then done, where the context has no earlier deadline; 0 = 5 s
	ProbeInterval time.Duration // how often writability is probed; 0 = 1 s

	Logger *slog.Logger     // nil = discard
	Now    func() time.Time // nil = time.Now; must carry the monotonic clock

	// Witness makes the store refuse a server that lacks acknowledged commits; nil: only its timeline is checked, by the fence.
	Witness *Witness

	Dial Dial // reaches the server; nil = a dialler with a bound of its own

	// Observe is told of each fenced operation once, when its outcome is known,
	// before the operation returns: it counts and traces, must not block, and is
	// called concurrently. ctx is the caller's. nil = nobody.
	Observe func(ctx context.Context, op Operation)
}

// Dial opens a connection to a server, as net.Dialer.DialContext does.
type Dial = func(ctx context.Context, network, addr string) (net.Conn, error)

// Store is the database of one cluster as one node sees it. Its methods are
// safe for concurrent use and each returns by its deadline.
type Store struct {
	cfg      Config
	app      *pgxpool.Pool // unfenced work
	fenced   *pgxpool.Pool // fenced batches
	reserved *pgxpool.Pool // raise, assert, probe
	leases   *pgxpool.Pool // agents' leases
	appProbe *pgxpool.Pool // probes the way of the app DSN; nil where that is the direct one
	probe    *prober
	sockets  *sockets
	order    hostOrder
	names    lookup.Cache
	opened   atomic.Bool // all pools exist
	shares   *shares     // of fenced

	settings       map[*pgxpool.Pool]settings
	behindPooler   atomic.Bool // of the app DSN
	history        history
	directSettings settings
	close          sync.Once
}

// Open prepares the pools and starts the writability probe. It fails only on a
// malformed configuration: a server that is down is found by the probe, and
// calls fail with ErrUnavailable until it is back.
func Open(ctx context.Context, cfg Config) (*Store, error) {
	if cfg.Cluster.IsZero() {
		return nil, fmt.Errorf("store: no cluster id")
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
		// After a failover all roles reconcile at once, and a new session takes longer to warm than the failover lasts.
		// The server must report a lock that it waited for in vain before the client gives up, which would cost the epoch.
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

// Close ends the probe and the pools. It waits for connections that are in use,
// so cancel what uses them first.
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

// Writable reports whether this node could write at its last probe, and for how
// long that answer has held without a break. An answer older than three probe
// intervals counts as "no".
func (s *Store) Writable() (ok bool, since time.Duration) { return s.probe.state() }
