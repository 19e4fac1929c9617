// This file divides a node's connections among its pools, and counts those that the server has available.

package store

import (
	"context"

	"github.com/jackc/pgx/v5"
)

const (
	// reservedConns is the number of connections that are reserved for raising and checking fences and
	// for the write probe, so that other work cannot delay a role's activation.
	reservedConns = 5
	// leaseConns is the number of connections that are reserved for agents' lease reports. Otherwise
	// log writes or reads could delay a heartbeat until its lease expires.
	leaseConns  = 3
	fencedConns = 6
	appConns    = 8
	pooledConns = reservedConns + leaseConns + fencedConns + appConns

	// directConns is the number of connections outside the pools: one for LISTEN, and one for NOTIFY.
	directConns = 2
	// otherConns is the total number of connections outside the pools. It adds one to directConns, for
	// detecting a pooler and for migrating or inspecting the database.
	otherConns = directConns + 1

	defaultConnections = pooledConns + otherConns
)

// poolSizes are the numbers of connections of a node's pools.
type poolSizes struct{ app, fenced, reserved, leases int }

// divide splits a daemon's limit of PostgreSQL connections among its pools. Two minimums apply at any
// limit. Fenced writes get three connections: one for the scheduler, and two for the other roles. The
// reserved pool gets two, so that the write probe can run while a role records its epoch in the fence.
func divide(connections int) poolSizes {
	pooled := connections - otherConns
	scale := func(size, least int) int { return max(least, size*pooled/pooledConns) }
	s := poolSizes{fenced: scale(fencedConns, 3), reserved: scale(reservedConns, 2), leases: scale(leaseConns, 1)}
	s.app = max(1, pooled-s.fenced-s.reserved-s.leases)
	return s
}

// ServerConnections returns the maximum number of direct connections from this node to PostgreSQL. If a separate
// direct DSN is configured, the node's other connections go through a pooler with its own limits, and are not counted.
func (s *Store) ServerConnections() int {
	if s.cfg.Direct != s.cfg.App {
		return divide(s.cfg.Connections).reserved + directConns
	}
	return s.cfg.Connections
}

// availableSQL returns the number of free connections. It subtracts other clients' sessions from the
// server's, the database's and the role's limit, and takes the lowest result.
const availableSQL = `
WITH others AS (
  SELECT datname = current_database() AS same_database, usename = current_user AS same_role FROM pg_catalog.pg_stat_activity
   WHERE datid IS NOT NULL AND usesysid IS NOT NULL
     AND NOT (datname = current_database() AND (usename = current_user OR application_name LIKE 'forgeyard%')))
SELECT greatest(0, least(
  current_setting('max_connections')::int - (SELECT count(*) FROM others)
    - (SELECT sum(setting::int) FROM pg_catalog.pg_settings
        WHERE name IN ('superuser_reserved_connections', 'reserved_connections', 'rds.rds_superuser_reserved_connections')),
  (SELECT nullif(datconnlimit, -1) FROM pg_catalog.pg_database WHERE datname = current_database()) - (SELECT count(*) FROM others WHERE same_database),
  (SELECT nullif(rolconnlimit, -1) FROM pg_catalog.pg_roles WHERE rolname = current_user) - (SELECT count(*) FROM others WHERE same_role)))`

// AvailableConnections returns how many connections the server has for the fleet now, including those that the fleet holds.
// db must be a Store or another connection of the app role.
func AvailableConnections(ctx context.Context, db interface {
	QueryRow(context.Context, string, ...any) pgx.Row
}) (available int, err error) {
	err = db.QueryRow(ctx, availableSQL).Scan(&available)
	return available, err
}
