// This file applies session settings, once for each session or, behind a pooler, once for each transaction.
//
// The settings are never sent as startup parameters, which PgBouncer refuses and some proxies silently drop.

package store

import (
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// settings holds the PostgreSQL settings for one pool's sessions.
type settings struct{ names, values []string }

// takeSettings returns the PostgreSQL session settings for a connection pool. If the DSN specifies one
// of them, that value overrides the default, and is removed from cfg's startup parameters.
func takeSettings(cfg *pgx.ConnConfig, spec poolSpec, mayPool bool) settings {
	wanted := [][2]string{
		{"statement_timeout", milliseconds(statementTimeout)},
		{"idle_in_transaction_session_timeout", milliseconds(idleInTxTimeout)},
		// Override the database's default isolation level, because the fence check accepts only READ COMMITTED.
		{"default_transaction_isolation", "read committed"},
		// Disable sequential scans. PostgreSQL caches a prepared statement's plan until the tables are analysed
		// again, so a plan made for an empty table would later scan the whole table for each row of a batch. Disable
		// JIT too: a query with no usable index now gets a huge cost estimate, which would trigger JIT compilation.
		{"enable_seqscan", "off"},
		{"jit", "off"},
	}
	if !mayPool {
		// Make PostgreSQL close the session within a minute if the daemon's machine dies. With the kernel's
		// defaults, the dead session would hold a connection slot for over two hours.
		wanted = append(wanted, [][2]string{
			{"tcp_keepalives_idle", "30s"}, {"tcp_keepalives_interval", "10s"}, {"tcp_keepalives_count", "3"}, {"tcp_user_timeout", "60s"},
		}...)
	}
	if spec.lockTimeout > 0 {
		wanted = append(wanted, [2]string{"lock_timeout", milliseconds(spec.lockTimeout)})
	}
	if spec.planOnce {
		// Force a generic plan. For a batch of one row a custom plan looks cheaper, so the server
		// would replan each call, which takes longer than running it.
		wanted = append(wanted, [2]string{"plan_cache_mode", "force_generic_plan"})
	}
	if spec.queues {
		// Turn off bitmap scans. An index scan marks the entries of dead rows and skips them next time. A bitmap scan
		// does not, so each one would read every lease that has ended since the last vacuum.
		wanted = append(wanted, [2]string{"enable_bitmapscan", "off"})
	}
	var s settings
	for _, w := range wanted {
		if own, ok := cfg.RuntimeParams[w[0]]; ok {
			w[1] = own
			delete(cfg.RuntimeParams, w[0])
		}
		s.names, s.values = append(s.names, w[0]), append(s.values, w[1])
	}
	return s
}

// settingsSQL applies settings to the transaction if $3 is true, and otherwise to the session.
//
// It turns synchronous_commit on if it is off, because a crash could otherwise lose a lease, and a running job would be
// leased again. Any other value is kept, because it may wait for a standby. That value is still set explicitly, so that
// reloading the server's configuration cannot turn it off.
const settingsSQL = `
SELECT count(set_config(name, value, $3::bool)) FROM (
  SELECT * FROM unnest($1::text[], $2::text[])
  UNION ALL SELECT 'synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'on')) s (name, value)`

// errUsePoolerMode forces a reconnect when a connection pooler is first detected. The existing session
// uses named prepared statements, which are not used behind a pooler.
var errUsePoolerMode = errors.New("a connection pooler was found; connecting again without prepared statements")

// pooled reports whether p goes through a pooler, so that each transaction may run on a different backend.
func (s *Store) pooled(p *pgxpool.Pool) bool { return p != s.reserved && s.behindPooler.Load() }

// preamble returns the statements that must begin a transaction on pool p. A connection pooler keeps no session settings
// and hides reconnections. Behind one, each transaction therefore applies the settings and checks that the server has lost
// no commits. Fenced transactions always check for lost commits, because a dump can be restored while sessions stay open.
func (s *Store) preamble(p *pgxpool.Pool) (first []*pgx.QueuedQuery) {
	if s.pooled(p) {
		set := s.settings[p]
		first = append(first, &pgx.QueuedQuery{SQL: settingsSQL, Arguments: []any{set.names, set.values, true}})
	}
	if s.cfg.Witness != nil && (s.pooled(p) || p == s.fenced) {
		node, generation, value := s.cfg.Witness.own()
		first = append(first, &pgx.QueuedQuery{SQL: assertSQL, Arguments: []any{node, generation, value}})
	}
	return first
}
