// Package coordinator is the ReleaseCoordinator role: it takes approved promotions, publishes them and delivers their
// webhooks. roles/release/DESIGN.md describes the flow and the fences.
//
// This file has the role, its reconciliation and the loop that hands work to workers.
package coordinator

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// poll is how often the coordinator looks for work without a wake-up. Each scan also checks that this coordinator's epoch is still current.
const poll = time.Second

// Store is the part of roles/store that writes under a role guard.
type Store interface {
	RaiseFence(ctx context.Context, g cluster.RoleGuard) error
	Fenced(ctx context.Context, g cluster.RoleGuard, fill func(*pgx.Batch)) error
	Writable() (ok bool, since time.Duration)
}

// Config holds the coordinator's dependencies.
type Config struct {
	Store      Store
	Cluster    exclusive.Backend
	Files      artifact.Kept // nil without an artifact store
	Publishers map[string]model.Publisher
	Notifiers  map[string]model.Notifier
	Changed    func() // called after a commit that wrote events
	Published  func() // called after a commit that advanced a channel
	Logger     *slog.Logger
	Now        func() time.Time
}

// Coordinator implements the ReleaseCoordinator role. All of its durable state is in PostgreSQL and at the publishers.
type Coordinator struct {
	cfg     Config
	wake    *loop.Wake
	scopes  *exclusive.Operations
	metrics metrics
}

// New returns a coordinator, which does no work until it runs under a role guard.
func New(cfg Config) *Coordinator {
	return &Coordinator{cfg: cfg, wake: loop.NewWake(), scopes: exclusive.New(cfg.Cluster, cfg.Now), metrics: newMetrics()}
}

// Wake tells the coordinator that there may be work. It never blocks.
func (c *Coordinator) Wake() { c.wake.Notify() }

// Spec describes the role to the actor system.
func (c *Coordinator) Spec() actors.RoleSpec {
	return actors.RoleSpec{
		Role: fsm.ReleaseCoordinator, Raise: c.cfg.Store.RaiseFence, Reconcile: c.reconcile,
		Loops: []actors.Loop{{Name: "promote", Run: c.run}},
	}
}

// reconcile marks the previous coordinator's unfinished publications as Unknown. It contacts no publisher, so that a dead publisher cannot keep
// the role from becoming active. The workers later fence out the previous coordinator at each publisher, and inspect the publisher's state.
func (c *Coordinator) reconcile(ctx context.Context, g cluster.RoleGuard) (string, error) {
	var approved, promoting, unknown int
	err := c.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.publications SET state = 'Unknown', detail = 'the coordinator changed during the publication'
			WHERE open AND state = 'Publishing'`)
		b.Queue(`SELECT count(*) FILTER (WHERE state = 'Approved'), count(*) FILTER (WHERE state = 'Promoting'),
			       (SELECT count(*) FROM forge.publications WHERE open AND state = 'Unknown')
			  FROM forge.promotions WHERE state IN ('Approved', 'Promoting')`).
			QueryRow(func(row pgx.Row) error { return row.Scan(&approved, &promoting, &unknown) })
	})
	if err != nil {
		return "", fmt.Errorf("scan promotions: %w", err)
	}
	scope, _ := exclusive.StateOf(c.cfg.Cluster.View().View, fsm.ReleaseChannelPromotion)
	return fmt.Sprintf("promotions: %d approved, %d promoting; publications to inspect: %d; global scope: %s", approved, promoting, unknown, scope), nil
}

// run is the role's main loop. It returns only after all its workers have returned.
func (c *Coordinator) run(ctx context.Context, g cluster.RoleGuard) error {
	defer c.metrics.open.Reset()
	config := loop.Config{Name: "promote", Wake: c.wake, Retry: poll, Writable: c.cfg.Store.Writable, Logger: c.cfg.Logger}
	return loop.WithPool(config, func(pool *loop.Pool[string]) loop.Step {
		pool.MaxBackoff = maxWorkerBackoff
		w := &workers{Coordinator: c, pool: pool, promotions: map[string]string{}}
		return func(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
			return poll, c.dispatch(ctx, g, w)
		}
	}).Run(ctx, g)
}

// maxWorkerBackoff is the longest pause after a worker fails. It is short, because the channel's next promotion may be an urgent rollback.
const maxWorkerBackoff = 4 * time.Second

// globalKey is the worker pool's key for all global channels. They share one worker and one
// cluster-wide lock, whereas every other channel has its own worker.
const globalKey = "global"

// workers tracks the workers that the coordinator's loop has started. A restarted loop gets a new value.
type workers struct {
	*Coordinator
	pool       *loop.Pool[string]
	promotions map[string]string // maps each busy worker's key to the promotion that it is handling
}

// start runs a worker for the key, unless one is running or the key is in backoff. It interrupts the running worker if its promotion has been abandoned.
func (w *workers) start(ctx context.Context, key string, t task, work loop.Work) {
	if w.promotions[key] == t.ID && t.AbandonedBy != "" {
		w.pool.Interrupt(key)
	}
	started := w.pool.Start(ctx, key, func(ctx, calls context.Context) error {
		defer w.Wake()
		err := work(ctx, calls)
		if err != nil && calls.Err() == nil {
			w.cfg.Logger.Warn("release work failed and will be retried", "worker", key, "promotion", t.ID, "err", err)
		}
		return err
	})
	if started {
		w.promotions[key] = t.ID
	}
}

// dispatch starts a worker for each promotion, webhook delivery and file removal that is due. Each
// channel, webhook and publisher has at most one worker at a time.
func (c *Coordinator) dispatch(ctx context.Context, g cluster.RoleGuard, w *workers) error {
	maps.DeleteFunc(w.promotions, func(key, _ string) bool { return !w.pool.Busy(key) })
	found, removals, err := c.scan(ctx, g)
	if err != nil {
		return err
	}
	c.metrics.count(found)
	view := c.cfg.Cluster.View()
	for _, t := range found {
		switch {
		case t.State == model.Pending, t.State == model.Approved && access.Promotion.BlockedBy(view.Maintenance):
		case t.Webhook != "":
			w.start(ctx, t.channel()+"/"+t.Webhook, t, func(ctx, calls context.Context) error { return c.notify(ctx, calls, g, t) })
		case t.Global:
			w.start(ctx, globalKey, t, func(ctx, calls context.Context) error { return c.promoteGlobally(ctx, calls, g, t) })
		default:
			w.start(ctx, t.channel(), t, func(ctx, calls context.Context) error { return c.promote(ctx, calls, g, t, nil) })
		}
	}
	for _, r := range removals {
		if !access.Promotion.BlockedBy(view.Maintenance) {
			w.start(ctx, "removal at "+r.Publisher, task{}, func(ctx, _ context.Context) error { return c.remove(ctx, g, r) })
		}
	}
	if scope, _ := exclusive.StateOf(view.View, fsm.ReleaseChannelPromotion); scope != exclusive.Free {
		// Release the cluster-wide promotion lock. The task starts only if the worker for global channels is idle. That
		// makes the release safe: no global promotion is in progress, so no write to a publisher has an unknown outcome.
		w.start(ctx, globalKey, task{}, func(ctx, _ context.Context) error { return c.freeScope(ctx, g) })
	}
	return nil
}

// task is one work item of the coordinator: an unfinished promotion, or the next notification to send to a channel's webhook.
type task struct {
	ID               string
	Project, Channel string
	State            model.State // the promotion's state
	Global           bool
	AbandonedBy      string // who asked to abandon the promotion
	Webhook          string
	Gated            bool // whether the channel has a gate
}

func (t task) channel() string { return t.Project + "/" + t.Channel }

// scanSQL lists the unfinished promotions and publications, with those in the state Promoting first. After
// a failover, an interrupted promotion on a global channel is therefore resumed before another can start.
const scanSQL = `
(SELECT p.id, p.project, p.channel, p.state, c.global, coalesce(p.cancelled_by, ''), '', c.after IS NOT NULL
   FROM forge.promotions p JOIN forge.channels c ON (c.project, c.name) = (p.project, p.channel)
  WHERE p.state IN ('Pending', 'Approved', 'Promoting') ORDER BY p.state <> 'Promoting', p.ordinal)
UNION ALL
(SELECT DISTINCT ON (p.project, p.channel, x.publisher) p.id, p.project, p.channel, p.state, false, coalesce(p.cancelled_by, ''), x.publisher, false
   FROM forge.publications x JOIN forge.promotions p ON p.id = x.promotion_id
  WHERE x.open AND p.state = 'Published' ORDER BY p.project, p.channel, x.publisher, p.seq)`

func (c *Coordinator) scan(ctx context.Context, g cluster.RoleGuard) (found []task, removals []removal, err error) {
	var gated []gatedPromotion
	err = c.cfg.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		query.PlanOnce(b)
		query.Structs(b, &gated, gatedSQL, "")
		b.Queue(scanSQL).Query(func(rows pgx.Rows) (err error) {
			found, err = pgx.CollectRows(rows, pgx.RowToStructByPos[task])
			return err
		})
		b.Queue(removalsSQL).Query(func(rows pgx.Rows) (err error) {
			removals, err = pgx.CollectRows(rows, pgx.RowToStructByPos[removal])
			return err
		})
	})
	if err != nil {
		return nil, nil, err
	}
	held, err := c.applyGates(ctx, g, gated)
	for i, t := range found {
		if held[t.ID] && t.State == model.Approved {
			found[i].State = model.Pending // Treat the promotion as Pending, so that no worker starts it.
		}
	}
	return found, removals, err
}
