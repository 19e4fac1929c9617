// Judging a server: does it still hold what the fleet was told it holds?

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

// serverSQL describes the server and what it holds, as one JSON value.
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

// server is the answer of serverSQL.
type server struct {
	Witnessed
	Cluster         string `json:"cluster"`
	ClaimedSystem   int64  `json:"claimed_system"`
	ClaimedTimeline int32  `json:"claimed_timeline"`
	System          int64  `json:"system"`
	Timeline        int32  `json:"timeline"`
	Instance        string `json:"instance"` // differs after a restart, a failover or a restore
	Synchronous     bool   `json:"synchronous"`
}

// judge returns why the server must not be used; nil when it may. known must be from before the server was read, or a
// value that was committed meanwhile would seem to be missing.
func (sv server) judge(known Witnessed) error {
	switch {
	case sv.System != sv.ClaimedSystem:
		return ErrDatabaseHistory.Because("this is another PostgreSQL system (%d) than the one that held the cluster's data (%d)", sv.System, sv.ClaimedSystem)
	case known.Generation != 0 && sv.Generation > known.Generation:
		return ErrDatabaseHistory.Because("the database was recovered into generation %d, and this node knows only generation %d",
			sv.Generation, known.Generation)
	case sv.Generation < known.Generation:
		return ErrCommitsLost.Because("the database is from generation %d, before the recovery into generation %d", sv.Generation, known.Generation)
	case sv.Timeline != sv.ClaimedTimeline && len(known.Values) == 0:
		return ErrDatabaseHistory.Because("PostgreSQL moved from timeline %d to %d, and this node has no witness to check it by",
			sv.ClaimedTimeline, sv.Timeline)
	}
	if has, had, lost := sv.loss(known); lost && has.IsZero() {
		return ErrCommitsLost.Because("the database lacks acknowledged commits up to %s", had.UTC().Format(time.RFC3339))
	} else if lost {
		return ErrCommitsLost.Because("the database lacks about %s of acknowledged commits: it ends at %s, and the fleet saw %s",
			max(had.Sub(has), 0).Round(100*time.Millisecond), has.UTC().Format(time.RFC3339), had.UTC().Format(time.RFC3339))
	}
	return nil
}

// loss compares the witnesses. has is the newest that the server holds, had the newest that it lacks.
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

// history is what a store knows of its server's past.
type history struct {
	refusal  atomic.Pointer[cluster.Error] // why the last probe refused the server; nil when it did not
	worked   atomic.Bool                   // something may have been committed since the witness last advanced
	instance atomic.Pointer[string]        // of the server that was last checked with the peers' help
	timeline atomic.Int32                  // of the server that passed last

	synchronous atomic.Bool // Commits on that server wait for a standby.

	raisedOn sync.Map // fsm.Role → the int32 timeline on which its fence was raised
}

// Refusal returns why this node refuses its database: it lacks acknowledged commits (ErrCommitsLost) or is another
// system (ErrDatabaseHistory). It is nil while the database is in use or merely away.
func (s *Store) Refusal() error {
	if e := s.history.refusal.Load(); e != nil {
		return e
	}
	return nil
}

// noteVerdict makes a probe's refusal that of all work, and ends the sessions on the refused server.
func (s *Store) noteVerdict(err error) {
	var refusal *cluster.Error
	switch {
	case err == nil:
		s.history.refusal.Store(nil)
	case (errors.Is(err, ErrCommitsLost) || errors.Is(err, ErrDatabaseHistory)) && errors.As(err, &refusal):
		if s.history.refusal.Swap(refusal) == nil {
			s.cfg.Logger.Error("this PostgreSQL server is refused", "err", refusal, "hint", refusal.Hint)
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

// validate is asked of every server that a new connection reaches, before it is used. With several hosts in the DSN a
// refusal moves on to the next, which passes over an old primary that still runs.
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
		return nil // admit refuses it, and says why
	}
	if last := s.history.instance.Load(); err == nil && (last == nil || *last != sv.Instance) {
		// This node may have seen no commit that is missing, while another one has.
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

// accept judges a server, and after a lossless failover moves the fences to its timeline.
func (s *Store) accept(ctx context.Context, c *pgconn.PgConn, sv server, known Witnessed) error {
	if err := sv.judge(known); err != nil {
		return err
	}
	if sv.Timeline != sv.ClaimedTimeline {
		if err := c.ExecParams(ctx, "SELECT coordination.adopt_timeline($1)", [][]byte{[]byte(s.cfg.Witness.node)}, nil, nil, nil).Read().Err; err != nil {
			return fmt.Errorf("adopt the new timeline: %w", err)
		}
		s.cfg.Logger.Info("PostgreSQL failed over and holds every witness", "from_timeline", sv.ClaimedTimeline, "timeline", sv.Timeline)
	}
	s.history.timeline.Store(sv.Timeline)
	s.history.synchronous.Store(sv.Synchronous)
	return nil
}

// advance checks the server and advances this node's witness. The advance is conditional on the last acknowledged
// value, or after a restore the counter would catch up and hide the loss.
func (s *Store) advance(ctx context.Context, c *pgx.Conn) error {
	w := s.cfg.Witness
	worked, known := s.history.worked.Swap(false), w.Known()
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
		s.history.worked.Store(true)
		return err
	}
	// The other nodes' values precede this commit in the WAL, so they are as durable as it is.
	w.Merge(sv.Witnessed)
	w.Merge(Witnessed{Generation: sv.Generation, Values: map[string]WitnessValue{w.node: own}})
	if worked {
		select {
		case w.changed <- struct{}{}:
		default:
		}
	}
	return nil
}

// committed asks for an advance of the witness after work that may have written.
func (s *Store) committed() {
	if s.cfg.Witness != nil && !s.history.worked.Swap(true) {
		s.probe.kick()
	}
}

// failedOver returns ErrFenced for a role whose fence was raised on an earlier primary. What the role holds in memory
// may rest on a commit that was never acknowledged, so it reconciles under a new epoch.
func (s *Store) failedOver(role fsm.Role) error {
	if on, ok := s.history.raisedOn.Load(role); ok && on != s.history.timeline.Load() {
		return cluster.ErrFenced.Because("PostgreSQL has failed over since the fence was raised")
	}
	return nil
}
