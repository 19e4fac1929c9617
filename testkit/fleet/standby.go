// This file fails PostgreSQL over and moves the fleet to another server.

package fleet

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"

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
		n.proxy.retarget("unix", f.socket(), net.Dial)
	}
}

// MovePostgres restarts PostgreSQL in a daemon's network namespace, at that daemon's address. Each daemon still
// connects through its own proxy, as it would through a local HAProxy. It needs Options.Namespaces.
func (f *Fleet) MovePostgres(ctx context.Context, to *Node) error {
	if to.space == nil {
		return errors.New("the daemons have no network namespaces")
	}
	if err := f.StopPostgres(ctx); err != nil {
		return err
	}
	options, at := f.postgresOptions(f.postgresDir()), netip.AddrPortFrom(to.ownCluster.Addr(), socketPort)
	options.Extra = append(options.Extra, "listen_addresses="+at.Addr().String())
	const rules = "local all all trust\nlocal replication all trust\nhost all all samehost trust\n"
	if err := os.WriteFile(filepath.Join(options.Dir, "data", "pg_hba.conf"), []byte(rules), 0o600); err != nil {
		return err
	}
	var srv *postgres.Server
	err := to.space.do(func() (err error) {
		srv, err = postgres.Start(ctx, options)
		return err
	})
	if err != nil {
		return err
	}
	f.mu.Lock()
	f.pg = srv
	f.mu.Unlock()
	for _, n := range f.Nodes() {
		n.proxy.retarget("tcp", at.String(), to.space.dial)
	}
	return nil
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
func (p *Proxy) retarget(network, target string, dial func(network, addr string) (net.Conn, error)) {
	p.mu.Lock()
	p.network, p.target, p.dial = network, target, dial
	wasCut := p.cut
	p.mu.Unlock()
	if p.Cut(); !wasCut {
		p.Heal()
	}
}
