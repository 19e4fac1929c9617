// This file fails PostgreSQL over and moves the fleet to another server.

package fleet

import (
	"context"
	"errors"
	"os"

	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// postgresOptions returns the options for a server in dir.
func (f *Fleet) postgresOptions(dir string) postgres.Options {
	return postgres.Options{Dir: dir, Fsync: f.opts.Fsync, LogFile: f.path("postgres.log"), Extra: postgres.Replicable()}
}

func (f *Fleet) postgresDir() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.pgDir == "" {
		return f.path("pg")
	}
	return f.pgDir
}

// UsePostgres switches every daemon to the PostgreSQL server srv, whose directory is dir. It closes the daemons' open sessions,
// as if the database's address had moved to srv. The fleet takes ownership of srv, and the caller must stop the previous server.
func (f *Fleet) UsePostgres(srv *postgres.Server, dir string) {
	f.mu.Lock()
	f.pg, f.pgDir = srv, dir
	f.mu.Unlock()
	for _, n := range f.Nodes() {
		n.proxy.retarget(f.socket())
	}
}

// FailoverPostgres makes a standby, kills the primary and promotes the standby. The standby is synchronous, unless lossy is set: in
// that case replication stops a second before the kill. It returns the directory of the killed primary.
func (f *Fleet) FailoverPostgres(ctx context.Context, lossy bool) (old string, err error) {
	primary, old := f.Postgres(), f.postgresDir()
	dir, err := os.MkdirTemp(f.Dir(), "pg")
	if err != nil {
		return "", err
	}
	standby, err := primary.StartStandby(ctx, f.postgresOptions(dir))
	if err != nil {
		return "", err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, standby.Kill())
		}
	}()
	if lossy {
		err = fallBehind(ctx, primary, standby)
	} else if err = primary.Configure(ctx, "synchronous_standby_names", "*"); err == nil {
		err = primary.Await(ctx, "postgres", "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync' AND flush_lsn >= pg_current_wal_flush_lsn())")
	}
	if err != nil {
		return "", err
	}
	if err := f.KillPostgres(ctx); err != nil {
		return "", err
	}
	if err := standby.Promote(ctx); err != nil {
		return "", err
	}
	f.UsePostgres(standby, dir)
	return old, nil
}

// fallBehind makes the PostgreSQL standby lag. It stops replication, and waits until the primary has one second of commits that the standby lacks.
func fallBehind(ctx context.Context, primary, standby *postgres.Server) error {
	if err := standby.Configure(ctx, "primary_conninfo", ""); err != nil {
		return err
	}
	if err := primary.Await(ctx, "postgres", "SELECT NOT EXISTS (SELECT FROM pg_stat_replication)"); err != nil {
		return err
	}
	return primary.Await(ctx, database, "SELECT coalesce(max(at) > (SELECT backend_start FROM pg_stat_activity WHERE pid = pg_backend_pid()) + '1 s', false) FROM coordination.witness")
}

// retarget sends new connections to another socket and resets the open ones.
func (p *Proxy) retarget(target string) {
	p.mu.Lock()
	p.target = target
	wasCut := p.cut
	p.mu.Unlock()
	if p.Cut(); !wasCut {
		p.Heal()
	}
}
