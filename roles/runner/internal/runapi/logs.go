// This file serves an attempt's log from an offset, and optionally follows it.

package runapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"
	"golang.org/x/time/rate"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

const (
	logPoll  = time.Second            // the polling interval for a followed log
	logPace  = 100 * time.Millisecond // the minimum interval between reads after notifications
	logBurst = 3                      // This many reads are exempt from logPace, so that a client sees without delay when a short job finishes.
	logGrace = 30 * time.Second       // how long to wait for the rest of a log after its lease has ended
)

// logTarget is the attempt whose log is read.
type logTarget struct {
	lease   string // "" while the attempt has not begun
	attempt int
	job     model.JobState
	ended   *time.Duration // the time since the attempt finished
}

// logTargetSQL finds an attempt of a job. Attempt 0 selects the newest.
const logTargetSQL = `
SELECT j.state, coalesce(l.id::text, ''), coalesce(l.attempt, 0), coordination.clock() - l.ended_at
  FROM forge.jobs j LEFT JOIN LATERAL (
    SELECT l.id, l.attempt, l.ended_at FROM forge.leases l WHERE l.job_id = j.id AND ($3 = 0 OR l.attempt = $3) ORDER BY l.attempt DESC LIMIT 1) l ON true
 WHERE j.run_id = $1 AND j.name = $2`

func (a *API) logTarget(ctx context.Context, run, job string, attempt int) (p logTarget, err error) {
	err = a.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(logTargetSQL, run, job, attempt).QueryRow(func(row pgx.Row) error { return row.Scan(&p.job, &p.lease, &p.attempt, &p.ended) })
	})
	if errors.Is(err, pgx.ErrNoRows) {
		return p, noJob(run, "run %s has no job %q, or there is no such run", run, job)
	}
	if err != nil {
		return p, fmt.Errorf("read a log of run %s: %w", run, err)
	}
	return p, nil
}

// finished reports whether no more output can arrive.
func (p logTarget) finished() bool {
	if p.lease == "" {
		return p.job.Ended()
	}
	return p.ended != nil && *p.ended > logGrace
}

// logs serves an attempt's log from an offset. With follow=true it streams until all output has arrived,
// or until logGrace after the attempt's end. If it cannot continue it aborts, and the client
// resumes from its offset.
func (a *API) logs(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	attempt, err := number(q.Get("attempt"), "attempt", model.MaxAttemptLimit)
	if err != nil {
		return err
	}
	offset, err := number(q.Get("offset"), "offset", 1<<62)
	if err != nil {
		return err
	}
	follow := q.Get("follow") == "true"
	run, job := r.PathValue("id"), r.PathValue("job")
	if _, err := ulid.ParseStrict(run); err != nil {
		return access.ErrNoRun.Because("no run %.64q", run)
	}
	if model.ValidateName("job", job) != nil {
		return noJob(run, "run %s has no job %.140q", run, job)
	}
	if a.cfg.Logs == nil {
		return ErrNoArtifactStore
	}
	grown := a.grown.wait()
	p, err := a.logTarget(r.Context(), run, job, int(attempt))
	if err != nil {
		return err
	}
	pace := newLogPace()
	for p.lease == "" && follow && !p.finished() { // Wait until the attempt has begun.
		if err := a.await(r.Context(), pace, grown); err != nil {
			// Either the client has disconnected or the daemon is stopping. Abort the response, so that a waiting client tries another daemon.
			return access.Abort(err)
		}
		grown = a.grown.wait()
		if p, err = a.logTarget(r.Context(), run, job, int(attempt)); err != nil {
			return err
		}
	}
	if p.lease == "" {
		return noJob(run, "job %q of run %s has no attempt %d", job, run, max(1, attempt))
	}
	return a.stream(w, r, run, job, p, offset, follow)
}

func (a *API) stream(w http.ResponseWriter, r *http.Request, run, job string, p logTarget, offset int64, follow bool) error {
	ctx, out := r.Context(), http.NewResponseController(w)
	begun := false
	begin := func() {
		h := w.Header()
		h.Set("Content-Type", "text/plain; charset=utf-8")
		h.Set("Cache-Control", "no-store")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set(model.LogOffsetHeader, strconv.FormatInt(offset, 10))
		h.Set(model.LogAttemptHeader, strconv.Itoa(p.attempt))
		h.Set("Trailer", model.LogShortTrailer)
		w.WriteHeader(http.StatusOK)
		begun = true
	}
	next := offset
	pace := newLogPace()
	for {
		grown := a.grown.wait()
		tail, err := a.cfg.Logs.Read(ctx, p.lease, next, func(_ int64, raw []byte) error {
			if !begun {
				begin()
			}
			if _, err := w.Write(raw); err != nil {
				return err
			}
			return flush(out) // Flush now, because the next chunk may need a round trip to a bucket.
		})
		next = max(next, tail.End)
		switch {
		case err != nil && !begun:
			return err
		case err != nil:
			return access.Abort(err)
		case !begun:
			begin() // Send the HTTP response headers even if the log is empty.
		}
		if err := flush(out); err != nil {
			return access.Abort(err)
		}
		if tail.Complete || !follow || p.finished() {
			if !tail.Complete && p.ended != nil {
				w.Header().Set(model.LogShortTrailer, "true")
			}
			return nil
		}
		if err := a.await(ctx, pace, grown); err != nil {
			return access.Abort(err)
		}
		if p, err = a.logTarget(ctx, run, job, p.attempt); err != nil {
			return access.Abort(err)
		}
	}
}

func flush(out *http.ResponseController) error {
	if err := out.Flush(); !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	return nil
}

func newLogPace() *rate.Limiter { return rate.NewLimiter(rate.Every(logPace), logBurst) }

// await waits for the rate limiter, and then until any log has grown or logPoll has passed.
func (a *API) await(ctx context.Context, pace *rate.Limiter, grown <-chan struct{}) error {
	if err := pace.Wait(ctx); err != nil {
		return err
	}
	t := time.NewTimer(logPoll)
	defer t.Stop()
	select {
	case <-grown:
	case <-t.C:
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

func number(s, what string, most int64) (int64, error) {
	if s == "" {
		return 0, nil
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n < 0 || n > most {
		return 0, access.ErrBadRequest.Because("%s: %.24q is not a number between 0 and %d", what, s, most)
	}
	return n, nil
}

// broadcast is a notification that wakes all waiting goroutines at once.
type broadcast struct {
	mu   sync.Mutex
	next chan struct{}
}

func newBroadcast() *broadcast { return &broadcast{next: make(chan struct{})} }

// wait returns a channel that the next wake closes.
func (b *broadcast) wait() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.next
}

func (b *broadcast) wake() {
	b.mu.Lock()
	defer b.mu.Unlock()
	close(b.next)
	b.next = make(chan struct{})
}
