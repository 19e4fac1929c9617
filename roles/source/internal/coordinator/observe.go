// This file implements the observe loop, which decides when to poll each repository and records failed polls.

package coordinator

import (
	"context"
	"maps"
	"math/rand/v2"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const (
	// fullPollEvery is how often pull requests are listed even if no ref has changed and no webhook has arrived. That is needed because closing a
	// pull request changes no ref. Listing them at every poll would use up GitHub's rate limit with a hundred repositories.
	fullPollEvery = 10 * time.Minute
	// stampEvery is how often the time of the last poll is stored for repositories in which nothing has changed.
	stampEvery = 5 * time.Second
)

// observed holds the columns of a repository's row that the polling loop needs.
type observed struct {
	repository
	Hints           int64
	DefaultBranch   string
	New             bool // true if the repository's refs have never been read
	Error           string
	SchedulesCommit string
	ForgeID         string
	Previews        string // see model.Rights
}

// pollState is the polling loop's in-memory state for one repository. While a poll runs, only its worker may access it.
type pollState struct {
	hints       int64 // the repository's webhook counter at the last poll
	due         time.Time
	fullAt      time.Time
	fingerprint git.Fingerprint // The field "fingerprint" identifies the state of the Git refs at the last poll whose changes were all saved.
	// The field "again" requests another poll. It is needed because a pull request's Git ref can change
	// before the forge's API lists the pull request.
	again     bool
	unstamped bool

	// commits caches the commit of each branch and tag, as stored in the database. It is kept only for a
	// repository with many refs, and only if the last poll stored every change.
	commits map[model.Ref]string
}

type observer struct {
	*Coordinator
	pool      *loop.Pool[int64]
	polls     map[int64]*pollState
	stampedAt time.Time
	clock     loop.Clock
}

func (c *Coordinator) newObserver(pool *loop.Pool[int64]) loop.Step {
	pool.Patience = workerPatience
	return (&observer{Coordinator: c, pool: pool, polls: map[int64]*pollState{}}).step
}

const observedSQL = `
SELECT id, name, forge, hints, default_branch, polled_at IS NULL, error, schedules_commit, forge_id,
       coalesce(rights->>'previews', '')
  FROM forge.repositories WHERE removed_at IS NULL ORDER BY hinted_at DESC NULLS LAST`

func (o *observer) step(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	var all []observed
	var due []dueSchedule
	var now time.Time
	err := o.fenced(ctx, g, func(b *pgx.Batch) {
		if polled := o.unstamped(); polled != nil {
			b.Queue(`UPDATE forge.repositories SET polled_at = coordination.clock() WHERE id = ANY ($1)`, polled)
		}
		query.Row(b, &now, `SELECT coordination.clock()`)
		query.Structs(b, &all, observedSQL)
		if o.hasRepositories.Load() {
			query.Structs(b, &due, dueSchedulesSQL)
		}
	})
	if err != nil {
		return 0, err
	}
	if len(all) == 0 && len(o.polls) == 0 {
		return idlePoll, nil
	}
	if !o.hasRepositories.Swap(true) {
		o.build.Notify()
		o.report.Notify()
	}
	if o.readOnly() {
		return poll, nil
	}
	if o.clock.Observe(now) {
		if err := o.rewind(ctx, g); err != nil {
			// A new Clock reports a possible jump in time, so the next iteration tries again to correct the due times.
			o.clock = loop.Clock{}
			return 0, err
		}
	}
	next, listed := poll, map[int64]bool{}
	for _, r := range all {
		listed[r.ID] = true
		next = min(next, o.start(ctx, g, r))
	}
	maps.DeleteFunc(o.polls, func(id int64, _ *pollState) bool {
		if !listed[id] {
			o.pool.Interrupt(id)
		}
		return !listed[id]
	})
	for _, s := range due {
		next = 0
		if err == nil {
			err = o.fire(ctx, g, s)
		}
	}
	return next, err
}

// unstamped returns the repositories whose latest poll time has not been saved to the database. To
// limit writes, it returns none until the stampEvery interval has passed.
func (o *observer) unstamped() (ids []int64) {
	if o.Now().Sub(o.stampedAt) < stampEvery {
		return nil
	}
	o.stampedAt = o.Now()
	for id, p := range o.polls {
		if !o.pool.Busy(id) && p.unstamped {
			ids, p.unstamped = append(ids, id), false
		}
	}
	return ids
}

// WatchFolders watches the Git repositories on the local disk until ctx is done. After each push, it wakes the polling loop.
func (c *Coordinator) WatchFolders(ctx context.Context) error {
	if err := c.Git.Watch(ctx, c.observe.Notify); err != nil { // Watching can fail, for example at the user's limit of inotify instances.
		c.Logger.Warn("local repositories cannot be watched, and are only polled", "err", err)
		<-ctx.Done()
	}
	return nil
}

// start begins polling a repository if a poll is due or the repository is known to have changed. It
// returns the polling interval of the repository's forge.
func (o *observer) start(ctx context.Context, g cluster.RoleGuard, r observed) time.Duration {
	p, now := o.polls[r.ID], o.Now()
	if p == nil {
		p = &pollState{}
		o.polls[r.ID] = p
	}
	every := time.Minute
	if f := o.Forges[r.Forge]; f != nil {
		every = f.Poll
		if o.Git.TakeChange(f.URL(r.Name)) {
			p.due = now
		}
	}
	hinted := p.hints != r.Hints
	if !hinted && now.Before(p.due) {
		return every
	}
	started := o.pool.StartNamed(ctx, r.ID, r.Name, func(ctx, calls context.Context) error {
		err := o.poll(ctx, calls, g, r, p, hinted)
		p.unstamped = err == nil
		if calls.Err() == nil {
			return o.noteOutcome(ctx, g, r, err) // A failed poll is stored as the repository's state, and retried after the usual interval.
		}
		return nil
	})
	if started {
		wait := every
		if p.due.IsZero() { // A new coordinator first polls all repositories at once. Add jitter, so that their next polls are spread out.
			wait = every/2 + rand.N(every/2)
		}
		p.hints, p.due = r.Hints, now.Add(wait)
	}
	return every
}

// noteOutcome stores the error of a failed poll, or clears it once the repository is readable again.
func (o *observer) noteOutcome(ctx context.Context, g cluster.RoleGuard, r observed, failure error) error {
	text := ""
	if failure != nil {
		if g.Check() != nil {
			return nil
		}
		text = store.Text(failure.Error(), maxReason)
		o.metrics.pollFailures.Inc()
	}
	if text == r.Error {
		return nil
	}
	if r.Error == "" {
		o.Logger.Warn("a repository cannot be read; polling continues", "repository", r.Name, "err", failure)
	}
	return o.write(ctx, g, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.repositories SET error = $2, failing_since = CASE WHEN $2 <> '' THEN coalesce(failing_since, coordination.clock()) END
			WHERE id = $1`, r.ID, text)
	})
}
