// This file finds the primary among the hosts of a DSN, for connections that change the schema.

package migrations

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// These connect timeouts apply to each server when a DSN lists several. A connect_timeout in the DSN overrides them.
const (
	dialTimeout    = 3 * time.Second
	sessionTimeout = 10 * time.Second
)

// HasSeveralHosts reports whether a parsed DSN names more than one server. The driver's fallbacks alone do not show that,
// because it also lists one server twice, with and without TLS.
func HasSeveralHosts(cfg *pgconn.Config) bool {
	return slices.ContainsFunc(cfg.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.Host != cfg.Host || f.Port != cfg.Port })
}

// parsePrimary parses a DSN. If it lists several hosts, the result skips standbys and hosts that do not respond.
func parsePrimary(dsn string) (*pgx.ConnConfig, error) {
	cfg, err := pgx.ParseConfig(dsn)
	if err != nil || !HasSeveralHosts(&cfg.Config) {
		return cfg, err
	}
	cfg.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	if cfg.ConnectTimeout == 0 {
		cfg.ConnectTimeout, cfg.DialFunc = sessionTimeout, (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	return cfg, nil
}

// Connect connects to PostgreSQL in the same way as a migration. If the DSN lists several hosts, it uses the first writable one.
func Connect(ctx context.Context, dsn string) (*pgx.Conn, error) {
	cfg, err := parsePrimary(dsn)
	if err != nil {
		return nil, err
	}
	return pgx.ConnectConfig(ctx, cfg)
}
