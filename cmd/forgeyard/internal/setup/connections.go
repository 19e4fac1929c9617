// This file checks whether PostgreSQL's connection limit is high enough for all daemons that the fleet folder lists.

package setup

import (
	"context"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/pgbudget"
	"github.com/forgeyard/forgeyard/roles/store"
)

// ConnectionNotes returns a warning if the folder's daemons may open more connections than PostgreSQL has for them. It returns
// nothing if the database or the settings cannot be read, because the steps that need them report that.
func (f Fleet) ConnectionNotes(ctx context.Context) []string {
	_, cfg, err := f.HostFiles().settingsOf(f.HostFiles().page(f.Hosts[0]))
	if usesPooler := cfg.Postgres.Direct != cfg.Postgres.App; err != nil || usesPooler {
		return nil
	}
	dsn, err := readDSN(appFile(f.Dir))
	if err != nil {
		return nil
	}
	conn, err := connect(ctx, dsn)
	if err != nil {
		return nil
	}
	defer conn.Close(context.WithoutCancel(ctx))
	budget := pgbudget.Budget{Daemons: len(f.Hosts), PerDaemon: cfg.Postgres.Connections}
	if budget.Available, err = store.AvailableConnections(ctx, conn); err != nil || !budget.Short() {
		return nil
	}
	return []string{budget.Problem() + "; " + budget.Advice()}
}
