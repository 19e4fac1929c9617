// The agent's configuration, start and graceful stop.

package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/journal"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
	"github.com/forgeyard/forgeyard/roles/runner/internal/registry"
	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// AgentConfig holds an agent's settings and dependencies.
type AgentConfig struct {
	Endpoints []string // host:port of daemons' agent sockets, tried in turn; names may resolve to several
	Dialer    wire.Dialer
	Resolve   func(ctx context.Context, host string) ([]string, error) // nil: the system's resolver
	Dir       string                                                   // the agent's own; one process at a time
	Slots     int                                                      // leases held at once, 1 to MaxSlots
	Labels    []string
	// SecretsDir holds one file for each secret that jobs may name; with "" the agent gets only stored secrets, if it is trusted.
	SecretsDir string
	Build      string
	Executor   executor.Executor
	Disk       int64 // most bytes that what one attempt is given unpacks to; 0 means 10 GiB, as Limits.Disk
	// Containers runs the jobs that name an image; nil means that the agent takes none.
	Containers *executor.Containers
	// DockerAccess says that jobs can become root through Docker. Doctor warns if that exposes anything.
	DockerAccess bool
	// DefaultImage is the image of jobs that name none. With it, no job runs outside a container.
	DefaultImage string
	// CacheSpace limits the total bytes in Dir of caches that no job holds; 0 means 10 GiB, and a negative
	// value that none is kept.
	CacheSpace int64
	// LogSpace limits the total bytes in Dir of logs that are not fully stored yet; 0 means MaxLog for
	// each slot plus 16 more. Output beyond it is dropped, and the log ends with a line that says so.
	LogSpace int64
	// DiskFree equals the executor's Limits.DiskFree; 0 means 256 MiB. Logs stop growing when less than
	// half of it is free on the disk of Dir.
	DiskFree int64
	// Grace is how long Run waits for running attempts at shutdown; 0 kills them at once.
	Grace time.Duration
	// JournalLimit is the number of journal entries above which closed leases with no log left to send are
	// archived; 0 means 50,000.
	JournalLimit int
	Timing       wire.Timing // LeaseTTL and Heartbeat come from the daemon instead
	Logger       *slog.Logger
	Phase        func(part string) // hears what Run does next; nil: nobody does
}

// Agent executes leases. Make one with NewAgent and Run it once.
type Agent struct {
	cfg          AgentConfig
	session      string
	log          *slog.Logger
	journal      *journal.Journal
	tasks        sync.WaitGroup          // one goroutine per running attempt
	logs         sync.WaitGroup          // one goroutine per log that is not stored yet
	fail         context.CancelCauseFunc // the journal cannot be written: stop, it is what prevents a second start
	transfers    context.Context         // of logs; ends last
	space        *spool.Space            // what logs may take of the disk
	caches       *cache.Store
	trust        trustState
	preparations preparations
	places       *places       // of the attempts' directories
	streams      chan struct{} // a token for each open transfer stream
	logStreams   chan struct{} // a token for each of them that is a log's
	logsWait     atomic.Int32  // logs that wait for one, which others that have had their turn give up
	hurry        chan struct{} // closed by Hurry
	hurryOnce    sync.Once
	clear        func(workspace) error // removes what an ended attempt leaves behind; may take long
	cleanups     *cleanups
	registry     *registry.Server
	runtimes     layers.Runtimes
	usedImages   chan struct{} // wakes tidySharedStores

	mu          sync.Mutex
	attempts    map[string]*attempt // by lease
	link        *agentLink          // nil while none is up
	linkChanged chan struct{}       // closed when link changes
	shipping    int                 // logs under way
	closing     bool                // Run shall end: nothing new is taken
	draining    bool                // the daemon wants nothing new to be taken
}

// NewAgent checks the configuration and picks a session id, which stays the same across links for as
// long as the agent runs.
func NewAgent(cfg AgentConfig) (*Agent, error) {
	cfg.Timing = cfg.Timing.WithDefaults()
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Phase == nil {
		cfg.Phase = func(string) {}
	}
	switch {
	case len(cfg.Endpoints) == 0:
		return nil, errors.New("agent: no daemon endpoint is given")
	case cfg.Dialer == nil || cfg.Executor == nil || cfg.Dir == "":
		return nil, errors.New("agent: dialer, executor and directory are required")
	case cfg.DefaultImage != "" && cfg.Containers == nil:
		return nil, errors.New("agent: a default image needs a container runtime")
	case cfg.DefaultImage != "" && !model.ValidImage(cfg.DefaultImage):
		return nil, fmt.Errorf("agent: the default image %q is not the name of an image, such as debian:13", cfg.DefaultImage)
	case cfg.Slots < 1 || cfg.Slots > wire.MaxSlots:
		return nil, fmt.Errorf("agent: %d slots are not within 1 and %d", cfg.Slots, wire.MaxSlots)
	}
	if cfg.Disk <= 0 {
		cfg.Disk = executor.Limits{}.WithDefaults().Disk
	}
	if cfg.CacheSpace == 0 {
		cfg.CacheSpace = defaultCacheSpace
	}
	if cfg.LogSpace <= 0 {
		cfg.LogSpace = int64(cfg.Slots+spareLogs) * wire.MaxLog
	}
	if cfg.DiskFree <= 0 {
		cfg.DiskFree = executor.Limits{}.WithDefaults().DiskFree
	}
	if err := model.ValidateLabels(cfg.Labels); err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	labels, err := advertised(cfg)
	if err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	cfg.Labels = labels
	// HOME and TMPDIR lie below it, and must hold wherever a job changes to.
	if cfg.Dir, err = filepath.Abs(cfg.Dir); err != nil {
		return nil, fmt.Errorf("agent: %w", err)
	}
	if cfg.Containers != nil && strings.Contains(cfg.Dir, ":") {
		return nil, fmt.Errorf("agent: a container cannot mount from %s: choose a directory without a colon", cfg.Dir)
	}
	id, err := ulid.New(ulid.Now(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("agent: session id: %w", err)
	}
	return &Agent{
		cfg: cfg, session: id.String(), log: cfg.Logger, attempts: map[string]*attempt{},
		linkChanged: make(chan struct{}), space: spool.NewSpace(cfg.Dir, cfg.LogSpace, cfg.DiskFree),
		streams: make(chan struct{}, maxStreams), logStreams: make(chan struct{}, maxLogStreams), hurry: make(chan struct{}),
		clear: workspace.remove, caches: newCacheStore(cfg), places: newPlaces(cfg.Dir),
		preparations: preparations{idle: make(chan struct{}, 1)}, cleanups: newCleanups(cfg.Slots),
		registry: registry.NewServer(cfg.Dir, cfg.Logger), usedImages: make(chan struct{}, 1),
	}, nil
}

// advertised returns the agent's labels and those of its features.
func advertised(cfg AgentConfig) ([]string, error) {
	labels := slices.Clone(cfg.Labels)
	if cfg.SecretsDir != "" {
		if err := checkSecretsDir(cfg.SecretsDir); err != nil {
			return nil, err
		}
		if labels = append(labels, model.FeatureSecrets); len(labels) > model.MaxLabels {
			return nil, fmt.Errorf("an agent with secrets has at most %d labels", model.MaxLabels-1)
		}
	}
	if cfg.Containers != nil {
		if labels = append(labels, model.FeatureContainers); len(labels) > model.MaxLabels {
			return nil, fmt.Errorf("an agent with containers has at most %d labels, and one fewer with secrets", model.MaxLabels-1)
		} else if len(labels) < model.MaxLabels { // an agent that has no room for it worked before services did
			labels = append(labels, model.FeatureServices)
		}
	}
	features := []string{
		model.FeatureOutputs, model.FeatureCaches, model.FeatureStoredSecrets, model.FeatureCacheTimes, model.FeatureBases, model.FeatureImages,
	}
	if cfg.DockerAccess {
		features = append(features, model.FeatureDocker)
	}
	for _, feature := range features {
		if len(labels) == model.MaxLabels {
			cfg.Logger.Warn("this agent has the most labels possible, so it takes no job that needs a further feature",
				"feature", feature, "labels", len(labels))
			continue
		}
		labels = append(labels, feature)
	}
	return labels, nil
}

// Session is the id of this agent process.
func (a *Agent) Session() string { return a.session }

// spareLogs is how many full logs may wait for a daemon beside those of attempts that run.
const spareLogs = 16

// leftoverTimeout is how long a new process waits for the previous one's supervisors to exit. A
// supervisor kills its job as soon as its agent is gone.
const leftoverTimeout = 30 * time.Second

// Run serves until ctx is cancelled. It then refuses new leases, gives running attempts
// AgentConfig.Grace to finish (unless Hurry is called), kills the rest, releases their leases within
// Timing.Request and returns nil. It returns an error only if the agent's directory is or becomes
// unusable.
func (a *Agent) Run(ctx context.Context) error {
	ctx, a.fail = context.WithCancelCause(ctx)
	defer a.fail(nil)
	a.cfg.Phase("opening the agent's directory")
	j, err := journal.Open(a.cfg.Dir, a.cfg.JournalLimit)
	if err != nil {
		return err
	}
	a.journal = j
	a.cfg.Phase("waiting for what an earlier process left running")
	if err := a.clearLeftovers(ctx); err != nil {
		return errors.Join(err, j.Close())
	}
	// Links and transfers outlive ctx, so that completions and releases are reported during shutdown.
	serving, quit := context.WithCancel(context.WithoutCancel(ctx))
	defer quit()
	a.transfers = serving
	a.cfg.Phase("reading what an earlier process left behind")
	if err := a.adopt(); err != nil {
		quit()
		a.logs.Wait()
		return errors.Join(err, j.Close())
	}
	linked := make(chan struct{})
	go func() {
		defer close(linked)
		a.keepLinked(serving)
	}()
	var preparing sync.WaitGroup
	preparing.Go(func() { a.prepareTrees(ctx) })
	preparing.Go(func() { a.tidySharedStores(ctx) })
	a.cfg.Phase("running")
	<-ctx.Done()
	a.cfg.Phase("jobs have their grace")
	a.close()
	a.await()
	a.cfg.Phase("ending jobs")
	a.stop()
	a.tasks.Wait()
	a.cleanups.hurry("")
	a.cfg.Phase("reporting what has ended")
	a.flush()
	quit()
	a.cfg.Phase("bringing logs away")
	<-linked // the link's reader may still begin to ship a log
	a.logs.Wait()
	a.cfg.Phase("closing the agent's directory")
	preparing.Wait()
	a.cleanups.running.Wait()
	return errors.Join(j.Failed(), j.Close(), a.registry.Close())
}

// Hurry cuts the shutdown grace period short. It may be called at any time and repeatedly.
func (a *Agent) Hurry() { a.hurryOnce.Do(func() { close(a.hurry) }) }

// adopt takes over what the agent's previous process started: it resends unacknowledged results,
// releases leases that have no result, and ships remaining logs. It starts nothing again.
func (a *Agent) adopt() error {
	for lease, e := range a.journal.Unclosed() {
		at := &attempt{offer: wire.Offer{Lease: lease, Job: e.Job, Attempt: e.Attempt, Epoch: e.Epoch, Generation: e.Generation}}
		if e.What == journal.EntryFinish && e.Outcome != "" {
			at.report = wire.Message{Complete: &wire.Complete{
				Lease: lease, Outcome: e.Outcome, ExitCode: e.ExitCode, Duration: e.Duration, Reason: e.Reason, LogBytes: e.LogBytes,
			}}
		} else {
			at.report = wire.Message{Release: &wire.Release{Lease: lease, Reason: "the agent process that ran it ended", Started: true}}
		}
		at.phase, at.silent = phaseEnded, e.LogBytes == 0
		a.attempts[lease] = at
	}
	left, err := spool.Left(a.cfg.Dir, a.space)
	for lease, s := range left {
		if at := a.attempts[lease]; at != nil {
			at.silent = false
		}
		s.Compare(a.journal.LogBytes(lease))
		a.keepLog(lease, s)
	}
	return err
}

// keepLog ships a log in its own goroutine.
func (a *Agent) keepLog(lease string, s *spool.Spool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.keepLogLocked(lease, s)
}

func (a *Agent) keepLogLocked(lease string, s *spool.Spool) {
	a.shipping++
	a.logs.Go(func() {
		a.ship(lease, s)
		a.mu.Lock()
		a.shipping--
		a.mu.Unlock()
	})
}

// close refuses everything new from now on.
func (a *Agent) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.closing = true
	if a.link != nil {
		a.link.beatNow()
	}
}

// await gives running attempts their grace.
func (a *Agent) await() {
	if a.cfg.Grace <= 0 || a.journal.Failed() != nil {
		return
	}
	idle := make(chan struct{})
	go func() { // ends with the tasks, which Run waits for
		defer close(idle)
		a.tasks.Wait()
	}()
	grace := time.NewTimer(a.cfg.Grace)
	defer grace.Stop()
	select {
	case <-idle:
	case <-grace.C:
	case <-a.hurry:
	}
}

// stop cancels every running attempt.
func (a *Agent) stop() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range a.attempts {
		at.end(errStopping)
	}
}

// flush waits, up to a timeout, until a daemon has acknowledged every finished attempt and stored its
// log.
func (a *Agent) flush() {
	deadline := time.NewTimer(a.cfg.Timing.Request)
	defer deadline.Stop()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for a.unreported() && a.current() != nil {
		select {
		case <-tick.C:
		case <-deadline.C:
			return
		}
	}
}

func (a *Agent) unreported() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range a.attempts {
		if at.phase == phaseEnded {
			return true
		}
	}
	return a.shipping > 0
}

func (a *Agent) current() *agentLink {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.link
}
