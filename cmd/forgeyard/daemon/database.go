// This file connects the daemon to PostgreSQL. It tries briefly during the start, and then keeps retrying in the
// background.

package daemon

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/commitwitness"
	"github.com/forgeyard/forgeyard/roles/scheduler"
	"github.com/forgeyard/forgeyard/roles/store"
)

// firstTry is how long the daemon waits for PostgreSQL at startup. It then retries at intervals of
// retryEvery. Each retry times out after laterTry, in case the server accepts connections but never replies.
const (
	firstTry   = 2 * time.Second
	retryEvery = time.Second
	laterTry   = time.Minute
)

// database is the daemon's connection to PostgreSQL, which may be down.
type database struct {
	*process
	store     *store.Store
	witness   *commitwitness.Witness
	reached   atomic.Bool // whether a readiness check has ever found PostgreSQL writable
	migrating atomic.Bool // whether some of this binary's migrations may not have been applied yet
}

// openDatabase opens the connection pools and migrates the schema. If the server is down, it retries in the background.
// A database that this daemon cannot use, such as that of another cluster, stops the daemon.
func openDatabase(ctx context.Context, p *process) (*database, error) {
	var dsn [3]string
	for i, ref := range []interface{ Read() (string, error) }{p.cfg.Postgres.Owner, p.cfg.Postgres.App, p.cfg.Postgres.Direct} {
		var err error
		if dsn[i], err = ref.Read(); err != nil {
			return nil, err
		}
	}
	if dsn[0] != "" {
		if err := store.CheckDSN(dsn[0]); err != nil {
			return nil, store.ErrDSN.Wrap(err, "postgres.owner cannot be read")
		}
	}
	witness := commitwitness.Open(p.cfg.DataDir, p.self.Node, p.log)
	var warm []string
	// Prepare the scheduler's SQL statements in advance. Skip that in virtual-time tests (which set
	// Polling), where query planning takes no virtual time.
	if !p.out.Polling {
		warm = scheduler.Statements()
	}
	pools, err := store.Open(ctx, store.Config{
		Owner: dsn[0], App: dsn[1], Direct: dsn[2], Connections: p.cfg.Postgres.Connections,
		Cluster: p.self.Cluster, Name: p.self.Name, Logger: p.log, Now: p.out.Now, Observe: p.meters.fenced,
		Warm: warm, Dial: p.out.Postgres, Witness: witness.Witness,
	})
	if err != nil {
		return nil, err
	}
	p.life.onStop("the database", func(context.Context) error { pools.Close(); return nil })
	db := &database{process: p, store: pools, witness: witness}
	try, cancel := context.WithTimeout(ctx, firstTry)
	defer cancel()
	if err := db.migrate(try); err == nil {
		return db, nil
	} else if isPermanent(err) {
		return nil, err
	}
	p.life.background("database", db.migrateLater)
	return db, nil
}

func (db *database) migrate(ctx context.Context) error {
	if db.cfg.Postgres.Owner.IsZero() {
		return nil // Without the schema owner's credentials, leave the migration to another daemon. Each new connection still verifies who owns the schema.
	}
	err := db.store.Migrate(ctx)
	// After a failure, mark the migration as pending, unless this daemon cannot log in as the schema's
	// owner. Such a daemon can never run the migration, and another daemon may already have run it.
	db.migrating.Store(err != nil && !errors.Is(err, store.ErrDSN))
	if err != nil && !isPermanent(err) {
		db.log.Warn("PostgreSQL is not ready; this daemon runs no roles until it is ready", "error", err)
	}
	return err
}

// migrateLater retries the migration until it succeeds, fails permanently, or ctx is done.
func (db *database) migrateLater(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(retryEvery):
		}
		try, cancel := context.WithTimeout(ctx, laterTry)
		err := db.migrate(try)
		cancel()
		if err == nil || isPermanent(err) {
			return err
		}
	}
}

// isPermanent reports whether a database error cannot be resolved by retrying.
func isPermanent(err error) bool {
	for _, never := range []*cluster.Error{store.ErrOtherCluster, store.ErrNewerSchema, store.ErrEncoding} {
		if errors.Is(err, never) {
			return true
		}
	}
	return false
}

// readyGrace is how long PostgreSQL may be unavailable before a ready daemon becomes unready.
const readyGrace = 5 * time.Second

// ready is the readiness check for PostgreSQL. It tolerates a short outage, because otherwise all daemons would become
// unready at once and a load balancer would drop them all. A daemon that has never reached PostgreSQL is not ready.
func (db *database) ready(context.Context) error {
	if refusal := db.store.Refusal(); refusal != nil {
		return refusal
	}
	ok, since := db.store.Writable()
	if ok && db.migrating.Load() {
		return store.ErrNotMigrated.Because("this binary's database migrations have not finished")
	}
	if ok {
		db.reached.Store(true)
		return nil
	}
	if since > readyGrace || !db.reached.Load() {
		return store.ErrUnavailable
	}
	return nil
}
