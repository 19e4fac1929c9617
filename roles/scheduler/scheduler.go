// This file defines the scheduler's configuration and its loops.

package scheduler

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
)

// Store is the part of roles/store that the scheduler needs. The scheduler uses Fenced for all writes,
// and for all reads on which it bases a decision. Fenced fails unless this daemon still owns the role.
type Store interface {
	RaiseFence(ctx context.Context, g cluster.RoleGuard) error
	Fenced(ctx context.Context, g cluster.RoleGuard, fill func(*pgx.Batch)) error
	// Writable reports whether this node can write to PostgreSQL, and for how long that has been so.
	Writable() (ok bool, since time.Duration)
	// Database serves informational reads. No scheduling decision depends on them, so they do not check that this daemon still owns the role.
	Database
}

// Config holds the scheduler's dependencies and tuning. Zero durations and sizes take the defaults.
type Config struct {
	Store Store
	// Dispatched is called after a commit that has left leases ready to be sent to their agents. It may be nil.
	Dispatched func()
	// Hold returns the reason why leasing is suspended, such as maintenance, or "" if it is not. It may be nil.
	Hold   func() string
	Logger *slog.Logger

	// LeaseTTL is the lifetime of a new lease. The default is 60 s.
	LeaseTTL time.Duration
	// AgentTTL is how long an agent may be silent and still get leases. The default is 30 s.
	AgentTTL time.Duration
	// Tick is how often the scheduler records that it is active, and runs its periodic cleanup (such as expiring leases) even without a wake-up. The default
	// is 1 s.
	Tick time.Duration
	// Survey is how often the queues are counted for the metrics. The default is 15 s.
	Survey time.Duration
	// BatchSize is the maximum number of leases that one transaction creates, and of rows of any other kind that it
	// changes. The default is 256.
	BatchSize int
	Retention Retention
}

// defaultAgentTTL equals three heartbeat intervals of an agent.
const defaultAgentTTL = 30 * time.Second

func (c Config) withDefaults() Config {
	for _, d := range []struct {
		v *time.Duration
		d time.Duration
	}{
		{&c.LeaseTTL, time.Minute}, {&c.AgentTTL, defaultAgentTTL}, {&c.Tick, time.Second}, {&c.Survey, 15 * time.Second},
	} {
		if *d.v <= 0 {
			*d.v = d.d
		}
	}
	if c.BatchSize <= 0 {
		c.BatchSize = 256
	}
	if c.Dispatched == nil {
		c.Dispatched = func() {}
	}
	if c.Hold == nil {
		c.Hold = func() string { return "" }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	c.Retention = c.Retention.withDefaults()
	return c
}

// Scheduler leases jobs to agents. All state of the jobs is in PostgreSQL. Between transactions the Scheduler holds only its planned assignments of jobs to
// agents. The next transaction verifies them, and each new epoch plans afresh.
type Scheduler struct {
	cfg    Config
	leases *loop.Wake // wakes the loop that leases jobs to agents
	upkeep *loop.Wake // wakes the periodic cleanup loop, which expires leases and finishes jobs that will not run
	meter  *meter
	// pruned is the lease ID from which to continue deleting old logs that are stored in lease rows. It is "" to start from the beginning.
	pruned atomic.Pointer[string]

	mu         sync.Mutex
	epochState *epochState // the state of the latest epoch
}

// New returns a scheduler. Its loops run only while the actor system runs the role that Spec returns.
func New(cfg Config) *Scheduler {
	s := &Scheduler{cfg: cfg.withDefaults(), leases: loop.NewWake(), upkeep: loop.NewWake(), meter: newMeter()}
	s.pruned.Store(new(""))
	return s
}

// Wake signals that jobs were submitted, finished or cancelled, or that agents have become free. It never blocks, and
// has no effect on a daemon that does not own the role.
func (s *Scheduler) Wake() {
	s.leases.Notify()
	s.upkeep.Notify()
}

// Spec returns the role's description for the actor system.
func (s *Scheduler) Spec() actors.RoleSpec {
	return actors.RoleSpec{
		Role:      fsm.SchedulerLeader,
		Raise:     s.cfg.Store.RaiseFence,
		Reconcile: s.Reconcile,
		Loops: []actors.Loop{
			// Only the loop that leases jobs starts immediately. The other loops repeat what reconciliation has just done, or are not urgent, and would
			// compete with the first leases for the database.
			s.loop("lease", s.leases, 0, s.lease),
			// The periodic cleanup runs at most ten times per tick, however often a busy fleet wakes it.
			s.loop("upkeep", s.upkeep, s.cfg.Tick/10, s.upkeepStep),
			s.loop("survey", nil, s.cfg.Tick/2, s.survey),
			s.loop("retention", nil, s.cfg.Tick, s.prune),
		},
	}
}

func (s *Scheduler) loop(name string, wake *loop.Wake, rest time.Duration, step loop.Step) actors.Loop {
	writable := func() (bool, time.Duration) { return s.cfg.Store.Writable() }
	return loop.Config{Name: name, Step: step, Wake: wake, Rest: rest, Retry: s.cfg.Tick, Writable: writable, Logger: s.cfg.Logger}.Loop()
}
