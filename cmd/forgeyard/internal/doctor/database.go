// Reading the facts of PostgreSQL.

package doctor

import (
	"context"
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

// ReadDatabase asks PostgreSQL about itself and about coordination. A failure is a fact too.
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

func missingModules(ctx context.Context, db *store.Store) (missing []string, err error) {
	for _, m := range migrations.Modules() {
		var exists bool
		var have int64
		err := db.QueryRow(ctx, "SELECT to_regclass($1) IS NOT NULL", m.VersionTable()).Scan(&exists)
		if err == nil && exists {
			err = db.QueryRow(ctx, "SELECT coalesce(max(version_id), 0) FROM "+m.VersionTable()).Scan(&have)
		}
		if err != nil {
			return nil, err
		}
		if have < m.Version() {
			missing = append(missing, m.Name)
		}
	}
	return missing, nil
}

// Skew is the least difference between a remote clock and ours, given that it was read between sent and received.
func Skew(sent, remote, received time.Time) time.Duration {
	switch {
	case remote.Before(sent):
		return remote.Sub(sent)
	case remote.After(received):
		return remote.Sub(received)
	}
	return 0
}
