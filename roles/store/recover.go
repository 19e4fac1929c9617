// This file recovers from a database that has lost commits. The Store refuses such a database until a recovery accepts it under a new generation.

package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/migrations"
)

const inspectSQL = `
SELECT current_database()::text, (SELECT count(*) FROM forge.jobs WHERE finished_at IS NULL),
       ARRAY(SELECT run_id || '/' || name FROM forge.jobs WHERE finished_at IS NULL ORDER BY seq LIMIT 20),
       coalesce(f.generation, 0), coalesce(f.epoch, 0),
       greatest((SELECT max(epoch) FROM coordination.fence), (SELECT max(epoch) FROM forge.leases WHERE state = 'active'),
                (SELECT max(epoch) FROM forge.dispatch WHERE state = 'open'), (SELECT epoch FROM forge.tick)),
       greatest((SELECT xid FROM forge.outbox_floor), (SELECT xid FROM forge.outbox ORDER BY xid DESC LIMIT 1)) >= pg_snapshot_xmax(pg_current_snapshot())
  FROM (SELECT) one LEFT JOIN (SELECT generation, epoch FROM coordination.fence ORDER BY generation DESC, epoch DESC LIMIT 1) f ON true`

const undefinedTable = "42P01"

var errSkipped = errors.New("another PostgreSQL host in the connection string has newer data")

// furthest returns a connection check that accepts only the writable host with the newest data. An old primary that is still running may come first in the
// DSN. Recovering from it would discard everything since the failover.
func (s *Store) furthest(ctx context.Context) pgconn.ValidateConnectFunc {
	cfg := s.directConfig()
	if !migrations.HasSeveralHosts(&cfg.Config) {
		return writable
	}
	var best server
	cfg.ValidateConnect = func(ctx context.Context, c *pgconn.PgConn) error {
		if writable(ctx, c) == nil {
			if sv, err := readServer(ctx, c); err == nil && sv.Cluster == s.cfg.Cluster.String() && sv.ahead(best) {
				best = sv
			}
		}
		return errSkipped // Reject every host, so that the driver goes on to try the next one.
	}
	_, _ = pgx.ConnectConfig(ctx, cfg) // This always fails, because every host is rejected.
	if best.Instance == "" {
		return writable // No host could be examined, so accept any writable one. The caller's own connection attempt will report the error.
	}
	return func(ctx context.Context, c *pgconn.PgConn) error {
		if err := writable(ctx, c); err != nil {
			return err
		}
		sv, err := readServer(ctx, c)
		if err != nil || sv.Instance != best.Instance {
			return errSkipped
		}
		return nil
	}
}

// ahead reports whether the server sv has newer data than the other one. It compares their generations and then their commit counters, so it needs no clock.
func (sv server) ahead(other server) bool {
	advances := func(sv server) (n int64) {
		for _, v := range sv.Values {
			n += v.Value
		}
		return n
	}
	return cmp.Or(cmp.Compare(sv.Generation, other.Generation), cmp.Compare(advances(sv), advances(other))) > 0
}

// unchecked connects to the first PostgreSQL server that `choose` accepts, and calls f with the
// connection. It skips the usual check for lost commits.
func (s *Store) unchecked(ctx context.Context, choose pgconn.ValidateConnectFunc, f func(*pgx.Conn) error) error {
	cfg := s.directConfig()
	cfg.ValidateConnect = choose
	c, err := pgx.ConnectConfig(ctx, cfg)
	if err != nil {
		return explain(err)
	}
	defer func() {
		closeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = c.Close(closeCtx) // An error here does not affect the result of f.
	}()
	if err := s.admitDirect(ctx, c); err != nil {
		return explain(err)
	}
	// Lift the usual limits, because these statements read or rewrite whole tables.
	if _, err := c.Exec(ctx, "RESET enable_seqscan; SET statement_timeout = 0"); err != nil {
		return explain(err)
	}
	return explain(f(c))
}

// Inspect describes the database, even one that fails the Store's safety checks.
func (s *Store) Inspect(ctx context.Context) (in model.DatabaseInspection, err error) {
	var known Witnessed
	if s.cfg.Witness != nil {
		s.cfg.Witness.askPeers(ctx)
		known = s.cfg.Witness.Known()
	}
	err = s.unchecked(ctx, s.furthest(ctx), func(c *pgx.Conn) error {
		sv, err := readServer(ctx, c.PgConn())
		if err != nil {
			return err
		}
		in = model.DatabaseInspection{
			Server: c.PgConn().Conn().RemoteAddr().String(), SystemIdentifier: sv.System, Timeline: sv.Timeline,
			Generation: sv.Generation,
		}
		var foreignEvents bool
		err = c.QueryRow(ctx, inspectSQL).
			Scan(&in.Name, &in.UnfinishedJobs, &in.SomeJobs, &in.HighestFence.Generation, &in.HighestFence.Epoch, &in.HighestEpoch, &foreignEvents)
		if err == nil {
			in.Channels, err = collectChannels(c.Query(ctx, channelsSQL))
		}
		if err == nil {
			err = c.QueryRow(ctx, `SELECT ARRAY(SELECT DISTINCT key_id FROM forge.secret_versions ORDER BY 1)`).Scan(&in.SecretKeys)
		}
		if state(err) == undefinedTable && in.Name != "" { // An old dump lacks the tables of releases or secrets until it is migrated.
			err = nil
		}
		refusal := sv.checkHistory(known)
		sv.ClaimedSystem = sv.System
		if refusal != nil && !errors.Is(refusal, ErrCommitsLost) {
			// Check again without comparing PostgreSQL's system identifier, so that a mismatch does not hide lost commits.
			if lost := sv.checkHistory(known); errors.Is(lost, ErrCommitsLost) {
				refusal = fmt.Errorf("%w; %w", refusal, lost)
			}
		}
		switch {
		case refusal != nil:
			in.Problem = refusal.Error()
		case foreignEvents:
			in.Problem = "the stored events carry the transaction ids of another PostgreSQL server"
		}
		return err
	})
	return in, err
}

// Recover raises the database's generation to "to", so that its current contents count as valid. It changes no user data. It fails if the current
// generation is not "expected", the value that Inspect reported. Daemons refuse to use the database until Raft has the new generation too.
func (s *Store) Recover(ctx context.Context, expected, to fsm.Generation) error {
	return s.unchecked(ctx, s.furthest(ctx), func(c *pgx.Conn) error {
		_, err := c.Exec(ctx, "SELECT coordination.recover_database($1, $2)", int64(expected), int64(to))
		if state(err) == witnessMissing {
			return ErrDatabaseHistory.Wrap(err, "another recovery has changed the database's generation meanwhile")
		}
		return err
	})
}

// AllowStoreClaim permits the daemons of the given generation to register this database as the owner of the artifact store.
// Passing 0 withdraws the permission. Like Recover, it bypasses the checks that normally make a Store refuse a database.
func (s *Store) AllowStoreClaim(ctx context.Context, generation fsm.Generation) error {
	return s.unchecked(ctx, s.furthest(ctx), func(c *pgx.Conn) error {
		_, err := c.Exec(ctx, "UPDATE coordination.content_store SET claim_generation = $1", int64(generation))
		return err
	})
}
