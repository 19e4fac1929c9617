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

// takeSettings returns the settings of a pool. A setting in the DSN takes precedence, and is removed from the startup
// parameters.
func takeSettings(cfg *pgx.ConnConfig, spec poolSpec, mayPool bool) settings {
	wanted := [][2]string{
		{"statement_timeout", milliseconds(statementTimeout)},
		{"idle_in_transaction_session_timeout", milliseconds(idleInTxTimeout)},
		// The fence refuses every other isolation level, so override the database's default.
		{"default_transaction_isolation", "read committed"},
		// Always prefer an index. A prepared statement keeps its plan until the tables are analysed again. A plan
		// made for empty tables would later do a full scan for each row of a batch. As a side effect of this
		// setting, a query with no usable index gets a huge cost estimate, which must not trigger the JIT compiler.
		{"enable_seqscan", "off"},
		{"jit", "off"},
	}
	if !mayPool {
		// The server closes the session of a dead machine after a minute. By the kernel's defaults that takes over two hours,
		// during which the session would occupy one of the server's connections.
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

// errUsePoolerMode discards the session that first detects a pooler, because that session uses named prepared
// statements.
var errUsePoolerMode = errors.New("a connection pooler was found; connecting again without prepared statements")

// pooled reports whether p goes through a pooler, so that each transaction may run on a different backend.
func (s *Store) pooled(p *pgxpool.Pool) bool { return p != s.reserved && s.behindPooler.Load() }

// preamble returns the first statements of a transaction. Behind a connection pooler, they apply the session settings
// and check that the server has lost no commits, because a pooler hides reconnections and keeps no settings. Fenced
// transactions make that check even without a pooler, because a dump can be restored while sessions stay open.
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
