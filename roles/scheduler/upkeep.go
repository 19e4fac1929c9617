// This file contains the scheduler's periodic cleanup (housekeeping), which expires leases and finishes jobs that will not run. It runs in the loop named
// "upkeep", and makes one round trip to the database per tick.

package scheduler

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
)

// outlookSQL runs at the end of the scheduler's periodic cleanup, to find the remaining work. It returns three values:
// whether any job can be leased or queued now, the time until the next job retry, and whether openGates has work.
const outlookSQL = `
WITH moment AS MATERIALIZED (SELECT coordination.clock() AS now) -- one for all: a time between two would be in neither
SELECT EXISTS (SELECT FROM forge.jobs WHERE state = 'queued') OR EXISTS (SELECT FROM forge.jobs WHERE state = 'blocked' AND unmet = 0)
       OR EXISTS (SELECT FROM forge.jobs WHERE state = 'backoff' AND not_before <= (SELECT now FROM moment)),
       coalesce((SELECT min(not_before) FROM forge.jobs WHERE state = 'backoff' AND not_before > (SELECT now FROM moment))
         - (SELECT now FROM moment), interval '1 h'), ` + gatedSQL

// upkeepResult is the result of one round of the scheduler's periodic cleanup.
type upkeepResult struct {
	clock              clock
	expired            expired
	cancelled, skipped int64 // the numbers of jobs that were cancelled and skipped
	// A dispatch is a request to send a lease to its agent. void counts the undelivered dispatches that
	// were cancelled, and restamped counts those that were updated to the current epoch.
	void, restamped int64
	work            bool // whether a job may be ready to lease
	gated           bool // whether openGates has work to do, such as starting the next run of a concurrency group
	due             time.Duration
}

// maintain runs one round of the periodic cleanup. It records the scheduler's tick, finishes jobs that will not run, expires
// leases, and cancels undelivered dispatches or updates their epoch. That update is needed here and not only in
// reconciliation: a daemon reopens a dispatch if its agent never learned that it may start, and that dispatch may have
// an older epoch. The transaction checks the role's epoch, so it also makes an idle scheduler notice that another epoch
// has taken over.
//
// All transactions lock rows in the order leases, jobs, dispatches, agents. In this one, only the first statement (advanceSQL) waits for locks,
// on leases, and nothing else is held yet. Every later statement skips locked rows and leaves them for the next round, so this transaction
// cannot deadlock.
func (s *Scheduler) maintain(ctx context.Context, g cluster.RoleGuard) (k upkeepResult, err error) {
	err = s.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		s.queueClock(b, s.outage(), &k.clock)
		s.queueSettled(b, &k.cancelled, &k.skipped)
		s.queueExpiry(b, &k.expired)
		b.Queue(voidSQL(skipLocked)).Exec(affected(&k.void))
		b.Queue(restampSQL(skipLocked)).Exec(affected(&k.restamped))
		b.Queue(aheadSQL)
		b.Queue(outlookSQL).QueryRow(func(row pgx.Row) error { return row.Scan(&k.work, &k.due, &k.gated) })
	})
	return k, err
}

// upkeepStep is one iteration of the scheduler's periodic cleanup loop.
func (s *Scheduler) upkeepStep(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	k, err := s.maintain(ctx, g)
	if err != nil {
		return 0, fmt.Errorf("upkeep: %w", err)
	}
	log := s.cfg.Logger.With("epoch", g.Epoch())
	if k.clock.lost > 0 {
		log.Info("every active lease was extended to make up for the time without an active scheduler", "by", k.clock.lost)
	}
	k.clock.warn(log)
	if n := k.expired.leases; n > 0 {
		s.meter.expired(n)
		log.Info("expired overdue leases", "leases", n)
	}
	for _, id := range k.expired.quarantined {
		log.Warn("an agent that accepts no leases was quarantined", "agent", id)
	}
	if k.cancelled+k.skipped > 0 {
		log.Debug("jobs without a lease were cancelled or skipped", "cancelled", k.cancelled, "skipped", k.skipped)
	}
	if k.restamped > 0 {
		s.cfg.Dispatched()
	}
	if k.work {
		s.leases.Notify()
	}
	var opened bool
	if k.gated {
		if opened, err = s.openGates(ctx, g); err != nil {
			return 0, fmt.Errorf("open gates: %w", err)
		}
	}
	full := int64(s.cfg.BatchSize)
	if opened || k.expired.leases > 0 || k.cancelled == full || k.skipped > 0 {
		return 0, nil // Run again immediately, because more rows may be due, or dependents must now be skipped.
	}
	return max(time.Millisecond, min(s.cfg.Tick, k.due)), nil
}
