// Package coordinator has the DeploymentCoordinator's loops for rollouts and for tasks. PostgreSQL is their only
// record: each step reads the rows and plans with package plan. Each environment's worker then stores the result in one
// fenced transaction (workers.go). roles/service/DESIGN.md has the flow.
//
// This file holds what the loops share, and the reconciliation.
package coordinator

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/attempt"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/copies"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/plan"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These are the intervals at which the loops poll without a wake-up.
const (
	busyPoll = 250 * time.Millisecond // the polling interval while a rollout is unfinished
	poll     = time.Second
	idlePoll = 5 * time.Second // the polling interval while the fleet has no environments
)

// Config holds the coordinator's dependencies.
type Config struct {
	Store     *store.Store
	View      func() cluster.View
	Bus       *events.Bus
	Releases  record.Releases
	Retention time.Duration // how long finished rollouts are kept; 0 means forever
	// Before, if set, is called before a phase is stored, and with the phase "" before a receipt is stored. It may block.
	// Before an undo leaves a phase, it is called with a phase such as "after undo stop".
	// Before it parses the file of a followed release, it is called with the phase "reading".
	Before func(environment string, phase model.Phase)
	// RequestFor returns the rollout of a copy's step.
	RequestFor func(ctx context.Context, step copies.Step) (record.Request, error)
	Logger     *slog.Logger

	// ConsoleName is the console's public name in this daemon's settings, or "".
	ConsoleName string
}

// Coordinator drives the rollouts and the tasks of all environments.
type Coordinator struct {
	Config
	rolloutsWake, tasksWake *loop.Wake
	rollouts                *prometheus.CounterVec
	reader                  *attempt.Reader
	changes                 atomic.Uint64 // counts the events that may let an undo go on
}

// New returns a coordinator. Its loops run only with the guard of the coordinator's role.
func New(cfg Config) *Coordinator {
	c := &Coordinator{Config: cfg, rolloutsWake: loop.NewWake(), tasksWake: loop.NewWake(), rollouts: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "forgeyard_service_rollouts_total", Help: "Rollouts of services that this daemon ended, by final state.",
	}, []string{"state"})}
	c.reader = attempt.NewReader(cfg.Store, cfg.View)
	for _, state := range []model.State{model.Live, model.Reverted, model.Failed, model.Refused} {
		c.rollouts.WithLabelValues(string(state))
	}
	cfg.Bus.Subscribe(events.Rollouts, c.noteChange)
	cfg.Bus.Subscribe(events.Rollouts, c.tasksWake.Notify)
	return c
}

// noteChange wakes the rollout loop, and makes it read the unfinished undos again.
func (c *Coordinator) noteChange() {
	c.changes.Add(1)
	c.rolloutsWake.Notify()
}

// Collector returns the coordinator's metric.
func (c *Coordinator) Collector() prometheus.Collector { return c.rollouts }

// Loops returns the loops for the DeploymentCoordinator's role.
func (c *Coordinator) Loops() []actors.Loop {
	config := func(name string, wake *loop.Wake, rest time.Duration) loop.Config {
		return loop.Config{Name: name, Wake: wake, Rest: rest, Retry: poll, Writable: c.Store.Writable, Logger: c.Logger}
	}
	return []actors.Loop{
		loop.WithPool(config("rollouts", c.rolloutsWake, 2*time.Millisecond), func(pool *loop.Pool[key]) loop.Step {
			workers := newWorkers("rollouts", c.Store, pool)
			return (&run{Coordinator: c, workers: workers, undos: map[string]undoReading{}}).step
		}),
		loop.WithPool(config("tasks", c.tasksWake, 20*time.Millisecond), func(pool *loop.Pool[key]) loop.Step {
			return (&taskRun{Coordinator: c, workers: newWorkers("tasks", c.Store, pool)}).step
		}),
	}
}

const unfinishedSQL = `
SELECT format('rollouts: %s running, %s waiting; open tasks and commands: %s', count(*) FILTER (WHERE state = 'running'),
              count(*) FILTER (WHERE state = 'waiting'), (SELECT count(*) FROM forge.commands WHERE finished_at IS NULL))
  FROM forge.rollouts WHERE finished_at IS NULL`

// Reconcile reports the work that the previous coordinator left unfinished. The coordinator's loops resume that work from the database.
func (c *Coordinator) Reconcile(ctx context.Context, g cluster.RoleGuard) (found string, err error) {
	if err := c.Store.Fenced(ctx, g, func(b *pgx.Batch) { query.Row(b, &found, unfinishedSQL) }); err != nil {
		return "", fmt.Errorf("scan rollouts: %w", err)
	}
	return found, nil
}

// planners returns a planner for each environment in s. `since` is the time at which this coordinator first read the database.
func planners(g cluster.RoleGuard, view cluster.View, s record.Snapshot, since time.Time) []*plan.Planner {
	return plan.Each(s, termOf(g, view, since))
}

func termOf(g cluster.RoleGuard, view cluster.View, since time.Time) plan.Term {
	return plan.Term{
		Generation: uint64(g.Generation()), Epoch: uint64(g.Epoch()), Since: since, Feature: view.Feature, Gated: access.Deployment.BlockedBy(view.Maintenance),
		Unbroken: since,
	}
}
