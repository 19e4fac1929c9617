// Creating leases. Each fenced round trip writes the planned batch and reads the input of the next plan.

package scheduler

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
)

// leaseSQL writes the planned leases. The plan may be stale, so everything is rechecked. An agent gets only as many
// jobs as it has free slots now, and none if it takes no work. A job is skipped if it is no longer queued, was
// cancelled, needs labels that the agent no longer has, or is locked. A stale plan therefore makes fewer leases, but
// never a wrong one. Attempt, lease and dispatch are written atomically.
//
// The state is not compared with "=", which could make the planner use the queue index instead of the primary key. The
// update finds each locked row by ctid, which saves a second index lookup. A row that changed after the statement
// began is not found by its ctid, and is planned again.
const leaseSQL = `
WITH offered AS MATERIALIZED (
  SELECT o.job, o.agent, o.lease, o.n, row_number() OVER (PARTITION BY o.agent COLLATE "C" ORDER BY o.n) AS nth
    FROM unnest($2::text[], $3::text[], $4::uuid[]) WITH ORDINALITY AS o(job, agent, lease, n)), room AS MATERIALIZED (
  SELECT f.id, f.labels, f.free FROM (` + freeSQL + ` AND a.id = ANY ($3)) f), picked AS MATERIALIZED (
  SELECT j.place, o.agent, o.lease, o.n
    FROM offered o JOIN room r ON r.id = o.agent AND o.nth <= r.free CROSS JOIN LATERAL (
      SELECT j.ctid AS place FROM forge.jobs j
       WHERE j.id = o.job AND j.state IS NOT DISTINCT FROM 'queued' AND j.attempt < j.attempt_limit
         AND j.cancel_requested_at IS NULL AND forge.fits(j.labels, r.labels)
         FOR NO KEY UPDATE SKIP LOCKED) j), taken AS (
  UPDATE forge.jobs j SET state = 'leased', attempt = j.attempt + 1
    FROM picked p WHERE j.ctid = p.place
  RETURNING j.id, j.attempt, p.agent, p.lease, p.n), fence AS MATERIALIZED (
  SELECT coordination.fenced_epoch() AS epoch, coordination.fenced_generation() AS generation, coordination.clock() AS now), made AS (
  INSERT INTO forge.leases (id, job_id, attempt, agent_id, epoch, generation, leased_at, expires_at)
  SELECT lease, id, attempt, agent, epoch, generation, now, now + $5::interval FROM taken, fence), ordered AS (
  INSERT INTO forge.dispatch (lease_id, agent_id, epoch, generation, issued_at) SELECT lease, agent, epoch, generation, now FROM taken, fence)
SELECT n FROM taken ORDER BY n`

// planOnceSQL makes a transaction use generic plans. For a small batch the server would otherwise plan each statement
// anew, which takes longer than running it. A generic plan estimates "LIMIT $1" at a tenth of the rows, so later
// statements must not join the result of such a limit to a large table.
const planOnceSQL = `SELECT set_config('plan_cache_mode', 'force_generic_plan', true)`

// ledger is the scheduler's in-memory state for one epoch, kept between round trips. It holds at most one window, and
// is not authoritative: the next round trip verifies it.
type ledger struct {
	generation, epoch uint64

	mu     sync.Mutex // one batch at a time
	known  bool       // turns has been loaded from the database
	turns  turns
	warmth warmth
	wants  map[string][]want // of the last window's jobs, by id
	picks  []pick            // the plan of the next batch
	from   place             // where the next window starts
	lastID uint64            // counts the lease ids of this epoch
}

// ledgerOf returns the ledger of the guard's epoch, and creates it for a new epoch. A past epoch gets a throwaway
// ledger, because the database refuses its guard anyway.
func (s *Scheduler) ledgerOf(g cluster.RoleGuard) *ledger {
	generation, epoch := uint64(g.Generation()), uint64(g.Epoch())
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.ledger
	switch {
	case l != nil && l.generation == generation && l.epoch == epoch:
		return l
	case l != nil && (generation < l.generation || generation == l.generation && epoch < l.epoch):
		return &ledger{generation: generation, epoch: epoch}
	}
	s.ledger = &ledger{generation: generation, epoch: epoch}
	return s.ledger
}

// LeaseBatch leases up to BatchSize queued jobs to agents with free capacity, in the order that plan defines, and
// returns how many. It is the only way to create a lease. Its transactions are fenced by the guard and decided by
// PostgreSQL alone; no job needs a Raft proposal.
//
// One batch is one fenced round trip, which also reads the input of the next plan. An extra read comes first only if
// there is no plan. After an error, either no lease was made, or the outcome is unknown and the guard is revoked.
func (s *Scheduler) LeaseBatch(ctx context.Context, g cluster.RoleGuard) (int, error) {
	if s.cfg.Hold() != "" {
		return 0, nil
	}
	l := s.ledgerOf(g)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.picks) == 0 {
		if _, err := s.trip(ctx, g, l); err != nil {
			return 0, fmt.Errorf("read the queue: %w", err)
		}
	}
	for range 2 { // if a stale plan makes no lease, try once more with the fresh one
		if len(l.picks) == 0 {
			return 0, nil
		}
		began := time.Now()
		n, err := s.trip(ctx, g, l)
		if err != nil {
			return 0, fmt.Errorf("lease jobs: %w", err)
		}
		if n > 0 {
			s.meter.batch(n, time.Since(began))
			return n, nil
		}
	}
	return 0, nil
}

// trip is one fenced transaction in one round trip. It writes the planned leases, queues the jobs that have become
// ready, and reads the next window. Then it plans the next batch.
func (s *Scheduler) trip(ctx context.Context, g cluster.RoleGuard, l *ledger) (int, error) {
	picks := l.picks
	l.picks = nil // a plan is used once, even if the transaction fails
	var made []int
	var w window
	var next place
	history := l.turns
	err := s.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(planOnceSQL)
		if len(picks) > 0 {
			s.queueLeases(b, l.ids(len(picks)), picks, &made)
		}
		s.queueReady(b)
		if !l.known {
			queueTurns(b, &history, &l.warmth)
		}
		s.queueWindow(b, l.from, &w, &next)
	})
	if err != nil {
		return 0, err
	}
	if !l.known {
		l.turns, l.known = history, true
	} else {
		for _, i := range made {
			p := picks[i-1]
			l.turns.served(p.queue)
			l.warmth.leased(p.agent, l.wants[p.job])
		}
	}
	l.planNext(w, next, s.cfg.BatchSize)
	return len(made), nil
}

// planNext plans the next batch. The caller holds mu.
func (l *ledger) planNext(w window, next place, limit int) {
	w.warmth, l.wants = l.warmth, map[string][]want{}
	for _, j := range w.jobs {
		if j.wants != nil {
			l.wants[j.id] = j.wants
		}
	}
	l.from, l.picks = next, plan(w, l.turns, limit)
}

func (s *Scheduler) queueLeases(b *pgx.Batch, ids [][16]byte, picks []pick, made *[]int) {
	jobs, agents := make([]string, len(picks)), make([]string, len(picks))
	for i, p := range picks {
		jobs[i], agents[i] = p.job, p.agent
	}
	b.Queue(leaseSQL, s.cfg.AgentTTL, jobs, agents, ids, s.cfg.LeaseTTL).Query(func(rows pgx.Rows) (err error) {
		*made, err = pgx.CollectRows(rows, pgx.RowTo[int])
		return err
	})
}

// ids returns lease ids that increase in creation order across all epochs of a generation. An id is a version 8 UUID
// made of the epoch, a counter, and 32 random bits that avoid collisions with an older generation. The order lets a
// new leader rebuild the queues' turns, and keeps index inserts at one end.
func (l *ledger) ids(n int) [][16]byte {
	salt := make([]byte, 4*n)
	_, _ = rand.Read(salt) // never fails
	ids := make([][16]byte, n)
	for i := range ids {
		l.lastID++
		id := &ids[i]
		binary.BigEndian.PutUint64(id[:8], l.epoch<<16)
		binary.BigEndian.PutUint16(id[6:8], uint16(8<<12|l.lastID>>30&0xfff))
		binary.BigEndian.PutUint32(id[8:12], uint32(2<<30|l.lastID&(1<<30-1)))
		copy(id[12:], salt[4*i:])
	}
	return ids
}

// lease is the lease loop's step. It runs one batch, and asks to run again at once while more work is planned.
func (s *Scheduler) lease(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	if s.cfg.Hold() != "" {
		return s.cfg.Tick, nil
	}
	began := time.Now()
	n, err := s.LeaseBatch(ctx, g)
	if err != nil {
		return 0, err
	}
	if n > 0 {
		s.cfg.Dispatched() // only after the commit is confirmed may anything act on the leases
		s.cfg.Logger.Debug("leased", "leases", n, "epoch", g.Epoch(), "took", time.Since(began))
	}
	l := s.ledgerOf(g)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case len(l.picks) > 0 && n == 0:
		return s.cfg.Tick / 10, nil // the planned rows are locked, so back off
	case l.pending():
		return 0, nil
	}
	return s.quiet(), nil
}

// pending reports whether there is a plan, or a part of the queue that this pass has not read. The caller holds mu.
func (l *ledger) pending() bool {
	return len(l.picks) > 0 || !l.from.start()
}

// quiet is the lease loop's polling interval, in case a wake-up is lost. It can be long, because the upkeep checks for
// work every tick and wakes the loop.
func (s *Scheduler) quiet() time.Duration { return 30 * s.cfg.Tick }
