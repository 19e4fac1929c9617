// This file creates job leases, in batches. Each round trip to the database writes the planned batch of leases, and reads the jobs and agents for planning
// the next one.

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

// leaseSQL writes the planned leases. The plan may be stale, so everything is checked again. An agent gets only as many
// jobs as it has free slots now, and none if it is not accepting work. A job is skipped if it is no longer queued, was
// cancelled, needs labels that the agent no longer has, or is locked. A stale plan therefore creates fewer leases, but
// never a wrong one. The attempt, the lease and the dispatch are written atomically.
//
// The state is not compared with "=", which could make the query planner use the queue index instead of the primary
// key. The update finds each locked row by ctid, which saves a second index lookup. A row that changed after the
// statement began is not found by its ctid, and is planned again.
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

// planOnceSQL makes PostgreSQL use generic query plans in this transaction. Otherwise it would replan each
// statement of a small batch, which takes longer than running it. Beware that a generic plan assumes "LIMIT
// $1" returns a tenth of the rows. The transaction must therefore not join such a result to a large table.
const planOnceSQL = `SELECT set_config('plan_cache_mode', 'force_generic_plan', true)`

// epochState is what the scheduler caches between database round trips during one epoch. It holds only the queued jobs and free
// agents that one round of planning needs. It may be stale, which is safe because the next round trip checks it against the database.
type epochState struct {
	generation, epoch uint64

	mu     sync.Mutex // held while a batch of leases is being created
	known  bool       // whether the round-robin order of the queues has been loaded from the database
	turns  turns
	warmth warmth
	wants  map[string][]want // wants maps the id of each recently read job to the caches and repository copies that the job could reuse on an agent.
	picks  []pick            // the assignments of jobs to agents that are planned for the next batch of leases
	from   windowCursor      // the position in the queues from which the next read of jobs starts
	lastID uint64            // the number of lease ids that were generated in this epoch
}

// stateOf returns the state for the guard's epoch, and creates it if the epoch is new. A guard with an older epoch gets a throwaway state, because the
// database refuses its writes anyway.
func (s *Scheduler) stateOf(g cluster.RoleGuard) *epochState {
	generation, epoch := uint64(g.Generation()), uint64(g.Epoch())
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.epochState
	switch {
	case l != nil && l.generation == generation && l.epoch == epoch:
		return l
	case l != nil && (generation < l.generation || generation == l.generation && epoch < l.epoch):
		return &epochState{generation: generation, epoch: epoch}
	}
	s.epochState = &epochState{generation: generation, epoch: epoch}
	return s.epochState
}

// LeaseBatch leases up to BatchSize queued jobs to agents with free capacity, in the order that plan defines, and
// returns the number of leases. It is the only way to create a lease. Its transactions succeed only while the guard's
// epoch is current, and involve only PostgreSQL; no job needs a Raft proposal.
//
// One batch takes one round trip to the database, which also reads the input for the next plan. An extra read is needed
// first only if there is no plan yet. After an error, either no lease was created, or the outcome is unknown and the
// guard is revoked.
func (s *Scheduler) LeaseBatch(ctx context.Context, g cluster.RoleGuard) (int, error) {
	if s.cfg.Hold() != "" {
		return 0, nil
	}
	l := s.stateOf(g)
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.picks) == 0 {
		if _, err := s.roundTrip(ctx, g, l); err != nil {
			return 0, fmt.Errorf("read the queue: %w", err)
		}
	}
	for range 2 { // An outdated plan of job assignments may create no leases. In that case, try once more with a fresh plan.
		if len(l.picks) == 0 {
			return 0, nil
		}
		began := time.Now()
		n, err := s.roundTrip(ctx, g, l)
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

// roundTrip runs one transaction that writes the planned leases, queues the jobs that have become ready, and reads the
// next queued jobs and free agents. It then plans the next batch, and returns the number of leases that it created.
func (s *Scheduler) roundTrip(ctx context.Context, g cluster.RoleGuard, l *epochState) (int, error) {
	picks := l.picks
	l.picks = nil // Discard the planned assignments now, so that they are used only once even if the transaction fails.
	var made []int
	var w window
	var next windowCursor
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

// planNext plans which jobs to lease to which agents in the next batch. The caller must hold l.mu.
func (l *epochState) planNext(w window, next windowCursor, limit int) {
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

// ids returns n new lease ids. Each is a version 8 UUID made of the epoch, a counter and 32 random bits. The random
// bits prevent collisions with ids from an older generation. Within a generation, ids sort in order of creation. A
// new scheduler uses that to find which queue's turn is next, and it also makes index inserts sequential.
func (l *epochState) ids(n int) [][16]byte {
	salt := make([]byte, 4*n)
	_, _ = rand.Read(salt) // rand.Read never fails.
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

// lease is one iteration of the loop that leases jobs to agents. It creates one batch of leases, and
// returns the delay until the next iteration. The delay is 0 if more leases are already planned.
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
		// Wake the daemons that send leases to agents. This must not happen before the database has confirmed that the leases are committed.
		s.cfg.Dispatched()
		s.cfg.Logger.Debug("leased", "leases", n, "epoch", g.Epoch(), "took", time.Since(began))
	}
	l := s.stateOf(g)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case len(l.picks) > 0 && n == 0:
		// Jobs were chosen but none could be leased, because another transaction has locked the rows. Retry after a short pause.
		return s.cfg.Tick / 10, nil
	case l.pending():
		return 0, nil
	}
	return s.idlePoll(), nil
}

// pending reports whether leases are already planned, or part of the job queue has not been read yet in this pass. The caller must hold l.mu.
func (l *epochState) pending() bool {
	return len(l.picks) > 0 || !l.from.start()
}

// idlePoll returns the polling interval of the loop that leases jobs. Polling is only a fallback for lost wake-ups.
// The interval can be long, because the scheduler's periodic cleanup also wakes the loop if jobs are queued.
func (s *Scheduler) idlePoll() time.Duration { return 30 * s.cfg.Tick }
