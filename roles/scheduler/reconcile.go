// This file contains the reconciliation that a new SchedulerLeader runs before it leases anything.

package scheduler

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
)

// These clauses select how voidSQL and restampSQL treat a dispatch that another transaction has locked.
const (
	waitForLocks = `` // waitForLocks is used by reconciliation, which may not skip any dispatch of an older epoch.
	// The periodic cleanup must not wait, because it already holds locks on agent rows. It skips a locked row and retries later.
	skipLocked = ` SKIP LOCKED`
)

// restampSQL updates undelivered dispatches to the current epoch. A dispatch is a request to send a lease to its
// agent, and an agent that has seen this epoch would refuse an older one. Rows are locked in the order of their
// lease ids. If a daemon sends a dispatch with the old epoch during the update, it sends it again afterwards.
func restampSQL(held string) string {
	return `
WITH stale AS (
  SELECT d.lease_id FROM forge.dispatch d
   WHERE d.state = 'open' AND (d.generation, d.epoch) <> (coordination.fenced_generation(), coordination.fenced_epoch())
   ORDER BY d.lease_id FOR UPDATE` + held + `)
UPDATE forge.dispatch d SET epoch = coordination.fenced_epoch(), generation = coordination.fenced_generation()
  FROM stale WHERE d.lease_id = stale.lease_id`
}

// voidSQL returns a statement that cancels the undelivered job offers (dispatches) of inactive leases, so that no daemon sends them to an agent.
func voidSQL(held string) string {
	return `
WITH dead AS (
  SELECT d.lease_id FROM forge.dispatch d
   WHERE d.state = 'open' AND (SELECT l.state FROM forge.leases l WHERE l.id = d.lease_id) <> 'active'
   ORDER BY d.lease_id FOR UPDATE` + held + `)
UPDATE forge.dispatch d SET state = 'void' FROM dead WHERE d.lease_id = dead.lease_id`
}

// scanSQL counts the outstanding work when a new scheduler starts. It stops counting at $2 queued jobs for each combination of
// queue and labels. That keeps a huge queue from delaying the first lease, even if PostgreSQL has no statistics for the table yet.
const scanSQL = `
WITH RECURSIVE kind AS (
  (SELECT j.queue, j.labels FROM forge.jobs j WHERE j.state = 'queued' AND (j.queue, j.labels) > ('', '{}'::text[])
    ORDER BY j.queue, j.labels LIMIT 1)
  UNION ALL
` + nextKindSQL + `), counted AS (
  SELECT c.n FROM (SELECT queue, labels FROM kind LIMIT $3) k CROSS JOIN LATERAL (
    SELECT count(*) AS n FROM (
      SELECT FROM forge.jobs j WHERE j.state = 'queued' AND j.queue = k.queue AND j.labels = k.labels
       ORDER BY j.priority DESC, j.seq LIMIT $2) head) c)
SELECT (SELECT coalesce(sum(n), 0)::bigint FROM counted), (SELECT count(*) = $3 OR coalesce(max(n), 0) = $2 FROM counted),
       (SELECT count(*) FROM forge.leases WHERE state = 'active'),
       (SELECT count(*) FROM forge.leases WHERE state = 'active' AND accepted_at IS NULL),
       (SELECT count(*) FROM forge.dispatch WHERE state = 'open'),
       (SELECT count(*) FROM forge.agents a WHERE ` + takesSQL + `)`

// Scan summarises what reconciliation found and changed.
type Scan struct {
	Eligible int           // queued jobs
	More     bool          // whether the count of queued jobs hit its limit
	Active   int           // active leases
	Reserved int           // active leases that their agents have not accepted yet
	Orders   int           // dispatches that have not been delivered yet
	Agents   int           // agents that can take work now
	Outage   time.Duration // the time without a scheduler, which was added to every active lease
	Restamp  int           // undelivered dispatches whose epoch was updated to this one
	Void     int           // job dispatches cancelled because their lease was no longer active
}

// scanned is the limit at which reconciliation stops counting queued jobs. It applies to each combination of queue and labels.
const scanned = 256

func (s Scan) String() string {
	more := ""
	if s.More {
		more = " or more"
	}
	return fmt.Sprintf("%d%s jobs queued, %d leases active (%d not accepted yet; extended by %s), "+
		"%d leases not yet sent to agents (%d moved to this epoch, %d cancelled), %d agents available",
		s.Eligible, more, s.Active, s.Reserved, s.Outage.Round(time.Millisecond), s.Orders, s.Restamp, s.Void, s.Agents)
}

// Reconcile calls Recover, wakes the loops and returns a summary. The actor system calls it after the database has
// accepted the new epoch and before any loop starts.
func (s *Scheduler) Reconcile(ctx context.Context, g cluster.RoleGuard) (string, error) {
	found, err := s.Recover(ctx, g)
	if err != nil {
		return "", err
	}
	s.cfg.Dispatched()
	s.Wake()
	return found.String(), nil
}

// Recover prepares a scheduler that has just taken over the role. It extends active leases by the time during which no scheduler ran.
// It cancels each undelivered job offer (dispatch) or moves it to the new epoch. It counts eligible jobs, active leases, open offers
// and agents. All of this is one transaction, so a crash leaves no partial changes. Finally, Recover plans the first batch of leases.
func (s *Scheduler) Recover(ctx context.Context, g cluster.RoleGuard) (Scan, error) {
	l := s.stateOf(g)
	l.mu.Lock()
	defer l.mu.Unlock()
	var r recovery
	if err := s.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) { s.queueRecovery(b, &r) }); err != nil {
		return Scan{}, fmt.Errorf("reconcile: %w", err)
	}
	l.turns, l.warmth, l.known = r.turns, r.warmth, true
	l.planNext(r.window, r.next, s.cfg.BatchSize)
	r.clock.warn(s.cfg.Logger.With("epoch", g.Epoch()))
	r.found.Outage, r.found.Restamp, r.found.Void = r.clock.lost, int(r.restamped), int(r.voided)
	return r.found, nil
}

// recovery holds the results of the transaction of Recover.
type recovery struct {
	clock             clock
	found             Scan
	restamped, voided int64
	turns             turns
	warmth            warmth
	window            window
	next              windowCursor
}

func (s *Scheduler) queueRecovery(b *pgx.Batch, r *recovery) {
	b.Queue(planOnceSQL)
	s.queueClock(b, 0, &r.clock)
	b.Queue(voidSQL(waitForLocks)).Exec(affected(&r.voided))
	b.Queue(restampSQL(waitForLocks)).Exec(affected(&r.restamped))
	b.Queue(scanSQL, s.cfg.AgentTTL, int64(scanned), int64(classesRead)).QueryRow(func(row pgx.Row) error {
		return row.Scan(&r.found.Eligible, &r.found.More, &r.found.Active, &r.found.Reserved, &r.found.Orders, &r.found.Agents)
	})
	s.queueReady(b)
	queueTurns(b, &r.turns, &r.warmth)
	s.queueWindow(b, windowCursor{}, &r.window, &r.next)
}

// Statements returns the SQL that a new scheduler runs up to its first lease, so that database sessions can prepare it in advance. See store.Config.Warm.
func Statements() (sql []string) {
	s, b := New(Config{}), &pgx.Batch{}
	s.queueRecovery(b, &recovery{})
	s.queueLeases(b, nil, nil, nil)
	for _, q := range b.QueuedQueries {
		sql = append(sql, q.SQL)
	}
	return sql
}
