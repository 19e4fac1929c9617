// This file checks that a server still has every commit that PostgreSQL has acknowledged to the fleet.

package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// serverSQL returns one JSON object that identifies the PostgreSQL server and the cluster that owns its database. It includes the commit witnesses.
const serverSQL = `
SELECT json_build_object(
  'cluster', c.cluster_id, 'generation', c.generation, 'claimed_system', c.system_identifier, 'claimed_timeline', c.timeline,
  'system', coordination.system_identifier(), 'timeline', coordination.timeline(),
  'synchronous', current_setting('synchronous_standby_names') <> '',
  'instance', concat_ws('/', extract(epoch FROM pg_postmaster_start_time()), 'coordination.witness'::regclass::oid),
  'values', (SELECT json_object_agg(node, json_build_object('value', value, 'at', at)) FROM coordination.witness))
  FROM coordination.cluster c`

const advanceSQL = `
INSERT INTO coordination.witness AS w VALUES ($1, 1, clock_timestamp())
    ON CONFLICT (node) DO UPDATE SET value = w.value + 1, at = EXCLUDED.at RETURNING value, at`

const assertSQL = "SELECT coordination.assert_witness($1, $2, $3)"

// server is the result of serverSQL.
type server struct {
	Witnessed
	Cluster         string `json:"cluster"`
	ClaimedSystem   int64  `json:"claimed_system"`
	ClaimedTimeline int32  `json:"claimed_timeline"`
	System          int64  `json:"system"`
	Timeline        int32  `json:"timeline"`
	Instance        string `json:"instance"` // an id of the running server, which changes with a restart, a failover or a restore
	Synchronous     bool   `json:"synchronous"`
}

// checkHistory returns an error if the PostgreSQL server has lost commits or has the wrong system identifier. It compares the server's state
// sv with the commit witness `known`. The caller must read `known` before sv, or a commit between the two reads would appear to be lost.
func (sv server) checkHistory(known Witnessed) error {
	switch {
	case sv.System != sv.ClaimedSystem:
		return ErrDatabaseHistory.Because("this PostgreSQL server (system identifier %d) is not the one that held the cluster's data (%d)",
			sv.System, sv.ClaimedSystem)
	case known.Generation != 0 && sv.Generation > known.Generation:
		return ErrDatabaseHistory.Because("the database was recovered into generation %d, and this node knows only generation %d",
			sv.Generation, known.Generation)
	case sv.Generation < known.Generation:
		return ErrCommitsLost.Because("the database is from generation %d, before the recovery into generation %d", sv.Generation, known.Generation)
	case sv.Timeline != sv.ClaimedTimeline && len(known.Values) == 0:
		return ErrDatabaseHistory.Because("PostgreSQL moved from timeline %d to %d, and this node has no record of acknowledged commits, "+
			"so it cannot check whether any were lost",
			sv.ClaimedTimeline, sv.Timeline)
	}
	if has, had, lost := sv.loss(known); lost && has.IsZero() {
		return ErrCommitsLost.Because("the database lacks acknowledged commits up to %s", had.UTC().Format(time.RFC3339))
	} else if lost {
		return ErrCommitsLost.Because("the database lacks about %s of acknowledged commits: its data ends at %s, but the fleet saw commits up to %s",
			max(had.Sub(has), 0).Round(100*time.Millisecond), has.UTC().Format(time.RFC3339), had.UTC().Format(time.RFC3339))
	}
	return nil
}

// loss reports whether the PostgreSQL server has lost commits. It has if one of its commit witness counters is below an acknowledged
// value. The result "has" is the time of the server's newest counter value, and "had" is the time of the newest lost value.
func (sv server) loss(known Witnessed) (has, had time.Time, lost bool) {
	for node, v := range known.Values {
		if sv.Values[node].Value < v.Value {
			lost = true
			if v.At.After(had) {
				had = v.At
			}
		}
	}
	for _, v := range sv.Values {
		if v.At.After(has) && !v.At.After(had) {
			has = v.At
		}
	}
	return has, had, lost
}

// history holds the state with which a store detects failovers and lost commits.
type history struct {
	refusal atomic.Pointer[cluster.Error] // why the last probe refused the server; nil when it did not
	// mayHaveWritten is set if something may have been committed since this node last incremented its commit witness counter.
	mayHaveWritten atomic.Bool
	// instance identifies the PostgreSQL server that was last compared with the other nodes' commit witnesses, to detect lost commits.
	instance atomic.Pointer[string]
	timeline atomic.Int32 // the PostgreSQL timeline ID of the last server that was accepted

	synchronous atomic.Bool // whether the current PostgreSQL primary uses synchronous replication

	raisedOn sync.Map // raisedOn maps each fsm.Role to the PostgreSQL timeline (an int32) that was current when the role's fence was raised.
}

// Refusal returns the reason why this node refuses to use its database. ErrCommitsLost means that acknowledged commits are missing, and
// ErrDatabaseHistory that it is a different PostgreSQL system. Refusal returns nil if the database is accepted or merely unreachable.
func (s *Store) Refusal() error {
	if e := s.history.refusal.Load(); e != nil {
		return e
	}
	return nil
}

// recordRefusal records whether a probe found that the PostgreSQL server must not be used. If so, it
// closes the connections to that server, and all further calls fail.
func (s *Store) recordRefusal(err error) {
	var refusal *cluster.Error
	switch {
	case err == nil:
		s.history.refusal.Store(nil)
	case (errors.Is(err, ErrCommitsLost) || errors.Is(err, ErrDatabaseHistory)) && errors.As(err, &refusal):
		if s.history.refusal.Swap(refusal) == nil {
			s.cfg.Logger.Error("the daemon refuses to use this PostgreSQL server", "err", refusal, "hint", refusal.Hint)
		}
		s.resetPools()
	}
}

func readServer(ctx context.Context, c *pgconn.PgConn) (sv server, err error) {
	result := c.ExecParams(ctx, serverSQL, nil, nil, nil, nil).Read()
	if result.Err != nil || len(result.Rows) == 0 {
		return sv, result.Err
	}
	return sv, json.Unmarshal(result.Rows[0][0], &sv)
}

// validate checks that a new connection has reached the right PostgreSQL server. On an error, the
// driver tries the DSN's next host. This is how an old primary that is still running gets skipped.
func (s *Store) validate(ctx context.Context, c *pgconn.PgConn) error {
	if err := writable(ctx, c); err != nil {
		return err
	}
	if tracked := socketOf(c.Conn()); tracked != nil {
		tracked.mayBeStandby.Store(false)
	}
	if s.cfg.Witness == nil {
		s.sockets.addSession(c.Conn(), "")
		return nil
	}
	known := s.cfg.Witness.Known()
	sv, err := readServer(ctx, c)
	if code := state(err); code == "42P01" || code == "3F000" || code == "42883" || code == "42501" || err == nil && sv.Cluster != s.cfg.Cluster.String() {
		return nil // Accept the connection here, because Store.admit will refuse this database with a more specific error.
	}
	if last := s.history.instance.Load(); err == nil && (last == nil || *last != sv.Instance) {
		// This PostgreSQL server instance is new to this node, and may have lost commits. Ask the other nodes
		// for their commit witnesses, which may be newer than this node's.
		s.cfg.Witness.askPeers(ctx)
		known = s.cfg.Witness.Known()
		sv, err = readServer(ctx, c)
	}
	if err != nil {
		return err
	}
	s.history.instance.Store(&sv.Instance)
	if err := s.accept(ctx, c, sv, known); err != nil {
		return err
	}
	if replaced := s.sockets.addSession(c.Conn(), sv.Instance); replaced && s.opened.Load() {
		s.resetPools()
	}
	return nil
}

// accept checks that a PostgreSQL server is safe to use. It fails if the server has lost commits or has a different
// system identifier. After a failover that lost nothing, it records PostgreSQL's new timeline in the fence rows.
func (s *Store) accept(ctx context.Context, c *pgconn.PgConn, sv server, known Witnessed) error {
	if err := sv.checkHistory(known); err != nil {
		return err
	}
	if sv.Timeline != sv.ClaimedTimeline {
		if err := c.ExecParams(ctx, "SELECT coordination.adopt_timeline($1)", [][]byte{[]byte(s.cfg.Witness.node)}, nil, nil, nil).Read().Err; err != nil {
			return fmt.Errorf("accept PostgreSQL's new timeline: %w", err)
		}
		s.cfg.Logger.Info("PostgreSQL failed over, and no lost commit was detected", "from_timeline", sv.ClaimedTimeline, "timeline", sv.Timeline)
	}
	s.history.timeline.Store(sv.Timeline)
	s.history.synchronous.Store(sv.Synchronous)
	return nil
}

// advance checks the PostgreSQL server and increments this node's commit witness, the counter that detects lost commits. It does not increment
// a counter that has fallen behind its last acknowledged value. Otherwise the counter would catch up after a restore and hide the loss.
func (s *Store) advance(ctx context.Context, c *pgx.Conn) error {
	w := s.cfg.Witness
	mayHaveWritten, known := s.history.mayHaveWritten.Swap(false), w.Known()
	var sv server
	var own WitnessValue
	b := &pgx.Batch{}
	b.Queue(serverSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&sv) })
	b.Queue(assertSQL, w.node, int64(known.Generation), known.Values[w.node].Value)
	b.Queue(advanceSQL, w.node).QueryRow(func(row pgx.Row) error { return row.Scan(&own.Value, &own.At) })
	err := c.SendBatch(ctx, b).Close()
	if err == nil || state(err) == witnessMissing {
		if refusal := s.accept(ctx, c.PgConn(), sv, known); refusal != nil {
			err = refusal
		}
	}
	if err != nil {
		s.history.mayHaveWritten.Store(true)
		return err
	}
	// Add the other nodes' commit counters to the commit witness too. They were written to the WAL before
	// this commit, so they are at least as durable.
	w.Merge(sv.Witnessed)
	w.Merge(Witnessed{Generation: sv.Generation, Values: map[string]WitnessValue{w.node: own}})
	if mayHaveWritten {
		select {
		case w.changed <- struct{}{}:
		default:
		}
	}
	return nil
}

// committed is called after any operation that may have written to the database. It schedules an
// increment of the commit witness, the counter that reveals if PostgreSQL later loses commits.
func (s *Store) committed() {
	if s.cfg.Witness != nil && !s.history.mayHaveWritten.Swap(true) {
		s.probe.kick()
	}
}

// failedOver returns ErrFenced if PostgreSQL has failed over since the role recorded its epoch in the fence row. The role's in-memory state may depend on a
// commit that the failover has lost, so it must reconcile again under a new epoch.
func (s *Store) failedOver(role fsm.Role) error {
	if on, ok := s.history.raisedOn.Load(role); ok && on != s.history.timeline.Load() {
		return cluster.ErrFenced.Because("PostgreSQL has failed over since this role started")
	}
	return nil
}
