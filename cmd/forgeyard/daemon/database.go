// The daemon's way to PostgreSQL: tried briefly at the start, then for as long as it takes.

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

// firstTry bounds how long the start waits for PostgreSQL, retryEvery the pause
// between later tries and laterTry each of them: a server that accepts
// connections and then says nothing must not hold up the tries after it.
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
	reached   atomic.Bool // a readiness check has seen PostgreSQL writable
	migrating atomic.Bool // the schema may lack migrations of this build
}

// openDatabase opens the pools and brings the schema up. A server that is down
// is tried again in the background; a database that is not ours ends the daemon.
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
	if !p.out.Polling { // planning takes no virtual time, so there it would not shorten a failover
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
	} else if final(err) {
		return nil, err
	}
	p.life.background("database", db.migrateLater)
	return db, nil
}

func (db *database) migrate(ctx context.Context) error {
	if db.cfg.Postgres.Owner.IsZero() {
		return nil // somebody else migrates; the pools check the schema's owner at every connect
	}
	err := db.store.Migrate(ctx)
	// An owner that may not log in will never migrate, and another daemon may have done it.
	db.migrating.Store(err != nil && !errors.Is(err, store.ErrDSN))
	if err != nil && !final(err) {
		db.log.Warn("PostgreSQL is not ready; roles stay off until it is", "error", err)
	}
	return err
}

// migrateLater tries until it succeeds, ctx ends, or trying is pointless.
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
		if err == nil || final(err) {
			return err
		}
	}
}

// final reports whether an error of the database will not go away by waiting.
func final(err error) bool {
	for _, never := range []*cluster.Error{store.ErrOtherCluster, store.ErrNewerSchema, store.ErrEncoding} {
		if errors.Is(err, never) {
			return true
		}
	}
	return false
}

// readyGrace is how long PostgreSQL may be away before a ready daemon becomes unready.
const readyGrace = 5 * time.Second

// ready forgives a short outage: a blip must not take the whole fleet out
// of a load balancer. A daemon that never reached PostgreSQL is not ready.
func (db *database) ready(context.Context) error {
	if refusal := db.store.Refusal(); refusal != nil {
		return refusal
	}
	ok, since := db.store.Writable()
	if ok && db.migrating.Load() {
		return store.ErrNotMigrated.Because("this build's migrations have not finished")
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
