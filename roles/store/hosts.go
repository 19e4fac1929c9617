// Several hosts in one DSN: the last primary is tried first, one that is paused is passed over, and one that is slow is waited for.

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

// patience is how long the sessions of one pool wait for each of several hosts.
// Nothing tells a host that is paused from one that is slow to begin a session:
// the first must not hold up the hosts after it, the second may be the only one
// that is writable, and would never be reached by attempts that all give up
// early. So an attempt gives each host connectTimeout when the one before it
// brought a session, and beginTimeout for as long as none has: at most one
// attempt goes by in vain.
type patience struct {
	vain atomic.Bool // an attempt was begun, and no session has come since
}

// of makes the attempts of a pool follow p. It comes after ValidateConnect is set.
func (p *patience) of(cfg *pgxpool.Config) {
	// What is not the pool's, as Session, has one attempt, and its caller's deadline.
	cfg.ConnConfig.ConnectTimeout = connectTimeout
	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		if p.vain.Swap(true) {
			c.ConnectTimeout = beginTimeout
		}
		return nil
	}
	validate := cfg.ConnConfig.ValidateConnect
	cfg.ConnConfig.ValidateConnect = func(ctx context.Context, c *pgconn.PgConn) error {
		err := validate(ctx, c)
		if err == nil {
			p.vain.Store(false)
		}
		return err
	}
}

// hostOrder puts the host that was accepted last before the other hosts of a DSN. Otherwise every new session would wait for
// a dead machine that the DSN lists before the primary. The zero value is ready, and safe for concurrent use.
type hostOrder struct {
	mu       sync.Mutex
	names    map[string]string // the DSN's name for each IP address
	accepted map[string]int    // for each NAME:PORT, the value of sessions when that host was last accepted
	sessions int
}

// watch lets o learn from the sessions of a configuration, whose ValidateConnect must be set.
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
	if err != nil { // a Unix socket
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

// sort reorders the hosts of c. The attempts with and without TLS on one host keep their order.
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
