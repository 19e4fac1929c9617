// Package coordinator is the SourceCoordinator role: it starts builds when Git refs change, and reports their results as commit statuses.
// roles/source/DESIGN.md describes the flow.
package coordinator

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/attempt"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/source/internal/forge"
	"github.com/forgeyard/forgeyard/roles/source/internal/git"
	"github.com/forgeyard/forgeyard/roles/source/internal/guarded"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These are the intervals at which the loops poll for work if no notification arrives. Each poll also checks that this daemon still owns the role.
const (
	poll     = time.Second
	idlePoll = 5 * time.Second // while there is no repository
)

// callTimeout bounds one call to a forge's API.
const callTimeout = 30 * time.Second

// workerPatience is how long a worker may run before it is reported as stalled. It exceeds the timeout for fetching a large repository.
const workerPatience = 35 * time.Minute

// Step names a point in the processing of a build at which tests can pause or kill the coordinator.
type Step string

// These are the values of Step. Each is reached when its work is done but not yet recorded in the database.
const (
	Fetched   Step = "fetched"
	Reading   Step = "reading" // the attempt to read a build file is stored, and the file is about to be parsed
	Resolved  Step = "resolved"
	Packed    Step = "packed"
	Submitted Step = "submitted"
	RunEnded  Step = "run ended"
	Released  Step = "released"
	Admitted  Step = "admitted" // the promotion has passed admission
	Due       Step = "due"
	Sending   Step = "sending" // a status is about to be sent
	Sent      Step = "sent"
)

// Steps lists the values of Step in the sequence in which a build passes them.
func Steps() []Step {
	return []Step{Fetched, Due, Reading, Resolved, Packed, Submitted, RunEnded, Released, Admitted, Sending, Sent}
}

// Config holds the coordinator's dependencies.
type Config struct {
	Store     *store.Store
	View      func() cluster.View
	Bus       *events.Bus
	Forges    map[string]*forge.Forge
	Git       *git.Git
	Sources   artifact.Sources
	Others    guarded.Subsystems
	ReadFile  func(name string, r io.Reader) (model.File, error)
	PublicURL string
	Retention time.Duration
	At        func(Step)
	Logger    *slog.Logger
	Now       func() time.Time
}

// Coordinator implements the SourceCoordinator role. All of its durable state is in PostgreSQL and at the forges.
type Coordinator struct {
	Config
	observe, build, report *loop.Wake
	outcomes               *loop.Wake
	turn                   chan struct{} // a lock, held during each fenced transaction
	hasRepositories        atomic.Bool
	awaitsOthers           atomic.Bool // some build is waiting for its run to finish, or for a release channel to become free
	identified             sync.Map    // maps each repository to whether the forge confirmed its ID at the last check
	metrics                metrics
	reader                 *attempt.Reader
}

// New returns a coordinator, which does no work until it runs under a role guard.
func New(cfg Config) *Coordinator {
	c := &Coordinator{
		Config: cfg, observe: loop.NewWake(), build: loop.NewWake(), report: loop.NewWake(),
		outcomes: loop.NewWake(), turn: make(chan struct{}, 1), metrics: newMetrics(),
		reader: attempt.NewReader(cfg.Store, cfg.View),
	}
	cfg.Bus.Subscribe(events.Sources, c.observe.Notify)
	cfg.Bus.Subscribe(events.Builds, c.build.Notify)
	cfg.Bus.Subscribe(events.Happens, func() {
		if c.awaitsOthers.Load() {
			c.build.Notify()
		}
	})
	return c
}

// Spec describes the role to the actor system.
func (c *Coordinator) Spec() actors.RoleSpec {
	config := func(name string, wake *loop.Wake, rest time.Duration) loop.Config {
		return loop.Config{Name: name, Wake: wake, Rest: rest, Retry: poll, Writable: c.Store.Writable, Logger: c.Logger}
	}
	build := config("build", c.build, 10*time.Millisecond)
	build.Burst = 8 // Allow a burst of wake-ups, because the steps of one build follow each other closely.
	outcomes := config("outcomes", c.outcomes, 100*time.Millisecond)
	outcomes.Step = c.reportOutcomes
	housekeeping := config("housekeeping", nil, 0)
	housekeeping.Step = c.newHousekeeping()
	return actors.RoleSpec{
		Role: fsm.SourceCoordinator, Raise: c.Store.RaiseFence, Reconcile: c.reconcile,
		Loops: []actors.Loop{
			loop.WithPool(config("observe", c.observe, 10*time.Millisecond), c.newObserver),
			loop.WithPool(build, c.newBuilder),
			loop.WithPool(config("report", c.report, 0), c.newReporter),
			outcomes.Loop(), housekeeping.Loop(),
		},
	}
}

// reconcile runs when this daemon takes over the role. The previous owner may still be sending commit statuses to the
// forge, so reconcile marks the pending statuses for another check. All other work resumes from the state in the database.
func (c *Coordinator) reconcile(ctx context.Context, g cluster.RoleGuard) (string, error) {
	var repositories, builds, statuses int
	err := c.fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`WITH doubted AS (UPDATE forge.statuses SET checks = 0 WHERE due_at IS NOT NULL AND sent <> version RETURNING 1)
			SELECT (SELECT count(*) FROM forge.repositories WHERE removed_at IS NULL), (SELECT count(*) FROM forge.builds
				WHERE finished_at IS NULL), count(*) FROM doubted`).
			QueryRow(func(row pgx.Row) error { return row.Scan(&repositories, &builds, &statuses) })
	})
	if err != nil {
		return "", fmt.Errorf("scan builds: %w", err)
	}
	c.hasRepositories.Store(repositories+builds+statuses > 0)
	return fmt.Sprintf("repositories: %d; open builds: %d; statuses to send and read back: %d", repositories, builds, statuses), nil
}

// fenced runs one transaction at a time, so that the workers cannot deadlock with each other.
func (c *Coordinator) fenced(ctx context.Context, g cluster.RoleGuard, fill func(*pgx.Batch)) error {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	return c.Store.Fenced(ctx, g, fill)
}

// write runs a fenced transaction that may create builds, commit statuses and events.
func (c *Coordinator) write(ctx context.Context, g cluster.RoleGuard, fill func(*pgx.Batch)) error {
	err := c.fenced(ctx, g, fill)
	if err == nil {
		c.report.Notify()
		c.outcomes.Notify()
		c.build.Notify()
		c.Bus.Notify(events.Happens)
	}
	return err
}

// pause returns how long the coordinator's loops sleep between iterations. It does not apply to the loop that polls Git repositories.
func (c *Coordinator) pause() time.Duration {
	if c.hasRepositories.Load() {
		return poll
	}
	return time.Minute
}

func (c *Coordinator) readOnly() bool { return access.Write.BlockedBy(c.View().Maintenance) }

// repository names a repository at its forge.
type repository struct {
	ID          int64
	Name, Forge string
}

func (c *Coordinator) forgeOf(r repository) (*forge.Forge, error) {
	if f := c.Forges[r.Forge]; f != nil {
		return f, nil
	}
	return nil, fmt.Errorf("the daemon that owns the SourceCoordinator role has no forge named %q in source.forges", r.Forge)
}

// as returns a context in which the repository is the caller, so that runs, releases and promotions are attributed to it.
func (r repository) as(ctx context.Context) context.Context {
	return access.WithCaller(ctx, access.NewCaller(callerMeans, r.Name, "", access.RunRead))
}

const callerMeans = "repository"

// maxReason is the maximum length of the reasons and errors that are stored, in bytes.
const maxReason = 2000
