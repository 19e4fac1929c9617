// This file reads doctor's facts about PostgreSQL, such as its version and settings.

package doctor

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/store"
)

const serverSQL = `
SELECT current_setting('server_version_num')::int, pg_catalog.clock_timestamp(), current_setting('fsync')::bool,
       current_setting('synchronous_standby_names') <> '' AND current_setting('synchronous_commit') NOT IN ('off', 'local'),
       coalesce((SELECT (report->>'bytes')::bigint - (report->>'reclaimed')::bigint FROM forge.collections ORDER BY at DESC LIMIT 1), 0),
       coalesce(host(inet_server_addr()), '')`

// ReadDatabase reads PostgreSQL's properties and coordination state. A failure is reported in the result's Error field.
func ReadDatabase(ctx context.Context, db *store.Store, now func() time.Time) (DatabaseFacts, reconcile.Facts) {
	var f DatabaseFacts
	var clock time.Time
	sent := now()
	if err := db.QueryRow(ctx, serverSQL).Scan(&f.Version, &clock, &f.Fsync, &f.Synchronous, &f.StoredBytes, &f.Address); err != nil {
		return DatabaseFacts{Error: err.Error()}, reconcile.Facts{}
	}
	f.Skew = Skew(sent, clock, now())
	coordination, err := db.CoordinationFacts(ctx)
	if err == nil {
		f.MissingParts, err = missingModules(ctx, db)
	}
	if err == nil {
		f.Connections.PerDaemon = db.ServerConnections()
		f.Connections.Available, err = store.AvailableConnections(ctx, db)
	}
	if err != nil {
		return DatabaseFacts{Error: err.Error()}, reconcile.Facts{}
	}
	f.Epochs = coordination.Epochs
	return f, coordination
}

// missingModules lists the daemon modules whose database schema is absent or too old. It queries all
// modules together to save round trips, because doctor has only one second for all its queries.
func missingModules(ctx context.Context, db *store.Store) (missing []string, err error) {
	modules := migrations.Modules()
	var tables []string
	for _, m := range modules {
		tables = append(tables, m.VersionTable())
	}
	const existingSQL = `SELECT ARRAY(SELECT name FROM unnest($1::text[]) name WHERE to_regclass(name) IS NOT NULL)`
	var existing []string
	if err := db.QueryRow(ctx, existingSQL, tables).Scan(&existing); err != nil {
		return nil, err
	}
	queries := slices.Repeat([]string{"0"}, len(tables))
	for i, table := range tables {
		if slices.Contains(existing, table) {
			queries[i] = "(SELECT coalesce(max(version_id), 0) FROM " + table + ")"
		}
	}
	var versions []int64
	if err := db.QueryRow(ctx, "SELECT ARRAY["+strings.Join(queries, ", ")+"]::bigint[]").Scan(&versions); err != nil {
		return nil, err
	}
	for i, m := range modules {
		if versions[i] < m.Version() {
			missing = append(missing, m.Name)
		}
	}
	return missing, nil
}

// Skew estimates how far a remote clock is from the local one. The remote clock was read at some point
// between the local times "sent" and "received". Skew returns the smallest offset that fits those readings.
func Skew(sent, remote, received time.Time) time.Duration {
	switch {
	case remote.Before(sent):
		return remote.Sub(sent)
	case remote.After(received):
		return remote.Sub(received)
	}
	return 0
}
