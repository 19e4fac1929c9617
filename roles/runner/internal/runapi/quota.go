// This file limits the number of waiting jobs, so that no client can fill the database.

package runapi

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
)

// QueueLimits limits the jobs that wait for an agent, for other jobs or for a retry.
type QueueLimits struct {
	Queue int // the maximum number of waiting jobs in each queue; defaults to 1,000,000
	Total int // for all queues together; default 2,000,000
}

// ErrQueueFull (FY-RUN-007): more jobs would wait than the limits allow. Retry-After says when to try again.
var ErrQueueFull = &access.Fault{
	Status: http.StatusTooManyRequests, Code: "FY-RUN-007", Message: "too many jobs are already waiting",
	Hint: "submit again later, cancel runs that are not needed, or add agents",
}

const (
	quotaRetry   = 10 * time.Second
	quotaFresh   = 2 * time.Second // the minimum time for which a count is cached
	quotaFactor  = 50              // A slow count of the queued jobs is cached for quotaFactor times as long as the query took.
	quotaTimeout = 5 * time.Second // the timeout for counting how much of the quota is used
)

// quota limits the number of waiting jobs. It counts them in the database periodically, and adds this daemon's own submissions in
// between. The limit is approximate, because other daemons' submissions show only in the next count.
type quota struct {
	db     gateway.Database
	limits QueueLimits

	turn chan struct{} // a lock, held by the caller that runs the count; other callers wait for its result

	mu      sync.Mutex // never held during the query that counts the queued jobs
	until   time.Time  // when the cached count or error expires
	failure error      // the error of the last count, if any
	byQueue map[string]int
	total   int
}

func newQuota(db gateway.Database, limits QueueLimits) *quota {
	if limits.Queue <= 0 {
		limits.Queue = 1_000_000
	}
	if limits.Total <= 0 {
		limits.Total = 2_000_000
	}
	return &quota{db: db, limits: limits, turn: make(chan struct{}, 1), byQueue: map[string]int{}}
}

const waitingSQL = `
SELECT queue, count(*) FROM (
  SELECT queue FROM forge.jobs WHERE state = 'queued' UNION ALL
  SELECT queue FROM forge.jobs WHERE state = 'blocked' UNION ALL
  SELECT queue FROM forge.jobs WHERE state = 'backoff') waiting GROUP BY queue`

// admit refuses n more jobs with ErrQueueFull when they exceed a limit.
func (q *quota) admit(ctx context.Context, queue string, n int) error {
	if err := q.refresh(ctx); err != nil {
		return fmt.Errorf("count the waiting jobs: %w", err)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case q.byQueue[queue]+n > q.limits.Queue:
		return ErrQueueFull.Because("%d jobs are waiting in queue %s, and %d more would exceed its limit of %d", q.byQueue[queue], queue, n, q.limits.Queue)
	case q.total+n > q.limits.Total:
		return ErrQueueFull.Because("%d jobs are waiting across all queues, and %d more would exceed the limit of %d", q.total, n, q.limits.Total)
	}
	return nil
}

// took adds n submitted jobs to the cached count.
func (q *quota) took(queue string, n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.byQueue[queue] += n
	q.total += n
}

// refresh counts the queued jobs again if the cached count is too old. A caller that waits for another
// caller's count gives up when its own ctx is done.
func (q *quota) refresh(ctx context.Context) error {
	if fresh, err := q.last(); fresh {
		return err
	}
	select {
	case q.turn <- struct{}{}:
		defer func() { <-q.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if fresh, err := q.last(); fresh { // Another caller refreshed the count while this one was waiting.
		return err
	}
	began := time.Now()
	bounded, done := context.WithTimeout(ctx, quotaTimeout)
	defer done()
	byQueue, total, err := q.count(bounded)
	if err != nil && ctx.Err() != nil {
		return err // Do not cache an error caused by this caller's cancelled context, because it does not apply to other callers.
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.failure = err
	if err != nil { // Cache the error, so that retries do not add load to a failing database.
		q.until = time.Now().Add(quotaFresh)
		return err
	}
	q.until = time.Now().Add(max(quotaFresh, quotaFactor*time.Since(began)))
	q.byQueue, q.total = byQueue, total
	return nil
}

// last reports whether the cached job count is still fresh. It also returns the error, if any, from the last attempt to count.
func (q *quota) last() (fresh bool, failure error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !time.Now().After(q.until), q.failure
}

func (q *quota) count(ctx context.Context) (byQueue map[string]int, total int, err error) {
	err = q.db.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(waitingSQL).Query(func(rows pgx.Rows) error {
			byQueue, total = map[string]int{}, 0
			for rows.Next() {
				var queue string
				var n int
				if err := rows.Scan(&queue, &n); err != nil {
					return err
				}
				byQueue[queue] = n
				total += n
			}
			return rows.Err()
		})
	})
	return byQueue, total, err
}
