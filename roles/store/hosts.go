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

// adaptiveTimeout chooses how long a pool waits for each of several hosts. A hung host cannot be distinguished from a
// slow one. A hung host must not delay the hosts after it. But a slow host may be the only writable one, and a short
// timeout would never reach it. An attempt therefore uses the short connectTimeout if the previous attempt succeeded,
// and the long beginTimeout otherwise. At most one attempt is wasted.
type adaptiveTimeout struct {
	unsuccessful atomic.Bool // whether no session has been established since the last attempt began
}

// install makes a pool use this adaptive connect timeout. The pool's ValidateConnect must already be set.
func (p *adaptiveTimeout) install(cfg *pgxpool.Config) {
	// Use the short timeout for connections outside the pool, such as those of Session. They make only one attempt, under their caller's deadline.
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
	accepted map[string]int    // for each NAME:PORT, a sequence number that shows how recently a session on that host was accepted
	sessions int
}

// watch installs a hook in the configuration, so that o records the host of each new connection. The
// configuration's ValidateConnect must already be set.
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

// sort orders the PostgreSQL hosts of c by their rank in o.accepted, highest first. The sort is
// stable, so a host's attempts with and without TLS keep their order.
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
