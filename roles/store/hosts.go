// This file handles DSNs with several hosts. It tries the last primary first, skips a hung host, and waits for a slow
// one.

package store

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// adaptiveTimeout chooses the connection timeout when the DSN lists several PostgreSQL servers. A short timeout quickly skips a
// hung server, but never reaches a slow one, which may be the only writable server. The two cases look the same. So an attempt
// uses the short connectTimeout after a success, and the long beginTimeout after a failure. At most one attempt is wasted.
type adaptiveTimeout struct {
	unsuccessful atomic.Bool // set when a connection attempt begins, and cleared when one succeeds
}

// install makes a pool use this adaptive connect timeout. The pool's ValidateConnect must already be set.
func (p *adaptiveTimeout) install(cfg *pgxpool.Config) {
	// Connections opened outside the pool, such as by Session, always use the short connectTimeout. They
	// are not retried, and their caller's deadline applies too.
	cfg.ConnConfig.ConnectTimeout = connectTimeout
	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		if p.unsuccessful.Swap(true) {
			c.ConnectTimeout = beginTimeout
		}
		return nil
	}
	validate := cfg.ConnConfig.ValidateConnect
	cfg.ConnConfig.ValidateConnect = func(ctx context.Context, c *pgconn.PgConn) error {
		err := validate(ctx, c)
		if err == nil {
			p.unsuccessful.Store(false)
		}
		return err
	}
}

// hostOrder reorders a DSN's hosts so that the most recently accepted one is tried first. Otherwise every new connection
// would wait for any dead host listed before the primary. The zero value is ready to use, and safe for concurrent use.
type hostOrder struct {
	mu       sync.Mutex
	names    map[string]string // the DSN's name for each IP address
	accepted map[string]int    // accepted ranks the PostgreSQL hosts (NAME:PORT) by their latest accepted session. A higher number is more recent.
	sessions int
}

// watch installs hooks in c, through which o learns which PostgreSQL server each new connection has reached. c.ValidateConnect must already be set.
func (o *hostOrder) watch(c *pgx.ConnConfig) {
	lookup, validate := c.LookupFunc, c.ValidateConnect
	c.LookupFunc = func(ctx context.Context, name string) ([]string, error) {
		ips, err := lookup(ctx, name)
		o.resolved(name, ips)
		return ips, err
	}
	c.ValidateConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		err := validate(ctx, conn)
		if tracked := socketOf(conn.Conn()); err == nil && tracked != nil {
			o.accept(tracked.address)
		}
		return err
	}
}

func (o *hostOrder) resolved(name string, ips []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.names == nil {
		o.names = map[string]string{}
	}
	for _, ip := range ips {
		o.names[ip] = name
	}
}

func (o *hostOrder) accept(address string) {
	ip, port, err := net.SplitHostPort(address)
	if err != nil { // The address has no port, so it is a Unix socket.
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.accepted == nil {
		o.accepted = map[string]int{}
	}
	o.sessions++
	o.accepted[net.JoinHostPort(o.names[ip], port)] = o.sessions
}

// sort reorders the PostgreSQL hosts in c, so that the host most recently accepted as the primary is tried
// first. A host may be listed twice, with and without TLS, and the sort keeps those entries in order.
func (o *hostOrder) sort(c *pgx.ConnConfig) {
	o.mu.Lock()
	defer o.mu.Unlock()
	rank := func(h *pgconn.FallbackConfig) int {
		return o.accepted[net.JoinHostPort(h.Host, strconv.Itoa(int(h.Port)))]
	}
	hosts := append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
	slices.SortStableFunc(hosts, func(a, b *pgconn.FallbackConfig) int { return cmp.Compare(rank(b), rank(a)) })
	c.Host, c.Port, c.TLSConfig = hosts[0].Host, hosts[0].Port, hosts[0].TLSConfig
	c.Fallbacks = hosts[1:]
}

// directConfig returns the configuration of a session on the direct DSN that belongs to no pool.
func (s *Store) directConfig() *pgx.ConnConfig {
	cfg := s.reserved.Config().ConnConfig
	s.order.sort(cfg)
	return cfg
}
