// This file runs one seed, from starting the fleet to the final checks.

package seeds

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/channels"
	"github.com/forgeyard/forgeyard/testkit/history"
	"github.com/forgeyard/forgeyard/testkit/internal/application"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/linear"
	"github.com/forgeyard/forgeyard/testkit/netsim"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/targets"
)

// These constants describe the fleet that every seed runs.
const (
	daemons  = 3
	agents   = 2
	slots    = 4
	leaseTTL = 15 * time.Second // short enough that a partitioned agent loses its leases

	promoteEvery = time.Second     // the pause between two promotions by one client
	deployEvery  = time.Second     // the pause between two deployments
	pushEvery    = 8 * time.Second // the pause between two pushes; each costs real time, in git
	rolloutEvery = 8 * time.Second
	// roundEvery is the pause between two rounds of the application workload. Each round stores a secret, adds a domain, runs a task and promotes a release.
	roundEvery = 4 * time.Second

	// These constants set how many Raft log entries are written between snapshots, and how many are kept after
	// a snapshot. They are small, so that a new node, or one that was down for a few seconds, needs a snapshot.
	compactAfter = 24
	compactKeeps = 8
)

// world is one simulated fleet that runs under one fault schedule.
type world struct {
	t        testing.TB
	ctx      context.Context // for all requests to the fleet
	schedule Schedule
	dir      string   // holds the evidence in case the run fails
	file     *os.File // the shared log
	log      *slog.Logger
	fleet    *bubble.Fleet
	places   [daemons]atomic.Pointer[bubble.Node]
	disks    [daemons]*disk
	tokens   map[*bubble.Node]membership.Token // join tokens of replacement nodes
	super    *pgx.Conn                         // a superuser's session, used on the goroutine of the test
	tally    *Tally
	work     *work
	traffic  *traffic
	releases *channels.Traffic
	deploys  *targets.Traffic
	pushes   *pushes.Traffic
	rollouts *rollouts.Traffic
	app      *application.Traffic
	locks    *locks
	replicas *replicas
	grants   linear.Recorder
	nemesis  *nemesis
	side     sync.WaitGroup // background work: token races, promotions, and filling all slots

	firstTerm       uint64 // the leader's term before the first fault
	lastTerm        uint64 // the leader's term after the last fault
	strangers       int
	removedStranger bool
	starts          map[string]int // number of starts, by node
	ended           int            // the number of daemons that exited without being stopped
	judged          bool           // whether the final checks have run
	mu              sync.Mutex
	problems        []string
}

// Run runs a schedule on a new fleet. It checks that no invariant breaks during the faults, and that the fleet recovers
// in time afterwards. It adds the faults and effects to total even if the run fails. A failed run keeps its evidence in
// a directory, whose path is logged at the start and again at the end.
func Run(t *testing.T, s Schedule, total *Tally) {
	db := pgtest.New(t)
	dir, err := os.MkdirTemp("", fmt.Sprintf("forgeyard-seed-%d-", s.Seed))
	require.NoError(t, err)
	t.Logf("seed %d: schedule and log are in %s", s.Seed, dir) // Log the directory now, in case the process crashes later.
	// This context outlives the test's own, so that the evidence of a failed test can still be saved.
	ctx := context.Background()
	super, err := pgx.Connect(ctx, db.Super)
	require.NoError(t, err)
	require.NoError(t, history.Install(ctx, super))
	require.NoError(t, super.Close(ctx))
	began, app := time.Now(), application.New(t, t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		w := open(t, s, dir)
		w.app = app
		t.Cleanup(func() {
			for kind, n := range w.tally.Counts() {
				total.Add(kind, n)
			}
			t.Logf("seed %d: %s", s.Seed, w.tally.effects())
			w.keep(db)
		})
		w.begin(db)
		w.runFaults()
		w.recover()
		w.judge()
		w.judged = true
	})
	t.Logf("seed %d: %s of real time", s.Seed, time.Since(began).Round(time.Millisecond))
}

// open sets up the simulation's state and its files in dir. It does not start the fleet.
func open(t testing.TB, s Schedule, dir string) *world {
	// All daemons share this file, so each line must be a single write.
	file, err := os.OpenFile(filepath.Join(dir, logFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, file.Close()) })
	require.NoError(t, os.WriteFile(filepath.Join(dir, scheduleFile), []byte(s.String()), 0o600))
	ctx, cancel := context.WithCancel(context.Background())
	w := &world{
		t: t, ctx: ctx, schedule: s, dir: dir, file: file, tokens: map[*bubble.Node]membership.Token{}, tally: NewTally(),
		work: &work{starts: map[string]int{}}, replicas: newReplicas(), starts: map[string]int{},
		releases: channels.NewTraffic(filepath.Join(dir, "releases")), pushes: pushes.NewTraffic(t, filepath.Join(dir, "git"), "[build, 300]"),
	}
	w.nemesis = &nemesis{w: w, cuts: map[*cut]bool{}, asked: make(chan func(), 1)}
	w.log = slog.New(slog.NewTextHandler(file, nil)).With("on", "nemesis")
	for i := range w.disks {
		w.disks[i] = newDisk(s.Seed, i)
	}
	t.Cleanup(func() { // stops the requests that are still waiting when a run fails
		cancel()
		for _, d := range w.disks {
			d.release()
		}
		if w.traffic != nil {
			w.traffic.halt()
			w.locks.halt()
			w.deploys.Wait()
			w.rollouts.Wait()
			w.app.Wait()
		}
		w.side.Wait()
		w.releases.Wait()
		w.pushes.Wait()
	})
	return w
}

// begin starts the clock, the fleet and the traffic.
func (w *world) begin(db *pgtest.Database) {
	clock, err := dbclock.Start(context.Background(), db.Super)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { require.NoError(w.t, clock.Close()) })
	w.super, err = pgx.Connect(context.Background(), db.Super)
	require.NoError(w.t, err)
	w.t.Cleanup(func() { require.NoError(w.t, w.super.Close(context.Background())) })
	w.fleet = bubble.NewWith(w.t, db, bubble.Options{
		Size: daemons, Seed: w.schedule.Seed, Log: w.file, Config: w.configure, Outside: w.outside, Ended: w.keepFiles,
	})
	for _, n := range w.fleet.Nodes {
		w.places[n.Place()].Store(n)
	}
	for i := range agents {
		w.fleet.StartAgent(fmt.Sprintf("agent-%d", i+1), slots, w.work)
	}
	w.fleet.ActiveAbove(fsm.SchedulerLeader, 0, w.fleet.Nodes...)
	w.firstTerm = w.fleet.Nodes[0].Coordination().View().LeaderEpoch.Term
	w.traffic = startTraffic(w.ctx, w.schedule.Seed, w.node, w.log)
	w.locks = startLocks(w.ctx, w.node)
	ask := func(ctx context.Context, n int, method, path string, header http.Header, req, resp any) (int, error) {
		return w.node(n).Ask(ctx, method, path, header, req, resp)
	}
	w.releases.Start(w.ctx, ask, promoteEvery)
	w.pushes.Start(w.ctx, ask, pushEvery)
	w.deploys = targets.Start(w.ctx, func(n int) *http.Client { return w.node(n).Client() }, deployEvery)
	hosts := []*hosttest.Host{w.fleet.StartHost("web1"), w.fleet.StartHost("web2")}
	w.rollouts = rollouts.Start(w.ctx, func(n int) *http.Client { return w.node(n).Client() }, hosts, rolloutEvery)
	w.app.Start(w.ctx, func(n int) *http.Client { return w.node(n).Client() }, hosts, roundEvery)
}

// configure makes a daemon take Raft snapshots every few seconds of traffic, and sets it up for releases, deployments, builds and the application workload.
func (w *world) configure(cfg *config.Config) {
	cfg.Cluster.Snapshots.Entries = compactAfter
	w.releases.Configure(cfg)
	targets.Configure(cfg)
	w.pushes.Configure(cfg)
	w.app.Configure(cfg)
}

// outside connects a starting daemon's disk, logger and other external dependencies to the test harness.
func (w *world) outside(n *bubble.Node, out *daemon.Outside) {
	w.starts[n.Name]++
	process := w.process(n)
	out.Applied = func(index uint64, hash [32]byte) { w.replicas.heard(process, index, hash) }
	out.Disk = w.disks[n.Place()].below()
	out.Trailing = compactKeeps
	out.Watch = w.grants.Watch
	out.Logger = slog.New(teeHandler{out.Logger.Handler(), &listener{tally: w.tally}})
	out.Scheduler.LeaseTTL = leaseTTL
	w.releases.Equip(out)
	w.app.Equip(out)
}

// process names the current incarnation of a node.
func (w *world) process(n *bubble.Node) string { return fmt.Sprintf("%s#%d", n.Name, w.starts[n.Name]) }

// node returns the daemon at index i, modulo the fleet's size, whether it is running or not.
func (w *world) node(i int) *bubble.Node { return w.places[i%daemons].Load() }

// runFaults runs the fault phase. After the schedule, it retries each kind of fault that had no effect, up to twice.
func (w *world) runFaults() {
	before := w.fleet.Net.Stats()
	w.fleet.Net.SetWeather(w.schedule.Weather)
	n := w.nemesis
	n.run(w.schedule.Steps, w.schedule.Length)
	n.end()
	for range 2 {
		for _, kind := range w.tally.Missing(w.schedule.drawnSteps()) {
			w.again(kind)
		}
	}
	after := w.fleet.Net.Stats()
	w.tally.Add(Loss, after.Dropped-before.Dropped)
	w.tally.Add(Duplicate, after.Duplicated-before.Duplicated)
	w.tally.Add(Reorder, after.Overtaken-before.Overtaken)
	w.tally.Add(Delay, after.Slowed-before.Slowed)
	w.fleet.Net.SetWeather(netsim.Weather{})
	w.fleet.Heal()
}

// again injects one more fault of the given kind, while no other fault is active.
func (w *world) again(kind Kind) {
	i := slices.IndexFunc(w.schedule.Steps, func(s Step) bool { return s.Kind == kind })
	step := w.schedule.Steps[i]
	step.At, step.Who = 0, Leader
	if kind == CutTransfer {
		step.Pick = uint64(atOnce) // Partition the leader at once. With the random delay, the partition came too late to interrupt the leadership transfer.
	}
	w.awaitLeader()
	w.nemesis.run([]Step{step}, step.Lasts+time.Second)
	w.nemesis.end()
}

// awaitLeader gives an election time to end, so that a fault that is aimed at the leader finds one.
func (w *world) awaitLeader() {
	const patience = 30 * time.Second
	leads := func(n *bubble.Node) bool {
		if !n.Running() {
			return false
		}
		var s health.ClusterStatus
		_, err := n.Ask(w.ctx, http.MethodGet, "/v1/cluster/status", nil, struct{}{}, &s)
		return err == nil && s.Leader.Node == n.ID
	}
	for begun := time.Now(); time.Since(begun) < patience && !slices.ContainsFunc(w.fleet.Nodes, leads); {
		w.nemesis.attend()
		<-time.After(pollInterval)
	}
}

// leader returns the index of the most likely leader, or 0 if none is known.
func (w *world) leader() int {
	for _, n := range w.fleet.Nodes {
		if !n.Running() {
			continue
		}
		var s health.ClusterStatus
		if _, err := n.Ask(w.ctx, http.MethodGet, "/v1/cluster/status", nil, struct{}{}, &s); err != nil {
			continue
		}
		for _, led := range w.fleet.Nodes {
			if led.ID == s.Leader.Node && led.Running() {
				return led.Place()
			}
		}
	}
	return 0
}

// start restarts a daemon as soon as its previous process has stopped. It always passes the node's
// join token, which is ignored if the node has already joined.
func (w *world) start(n *bubble.Node) {
	switch {
	case n.Running():
		return
	case !n.Gone():
		w.nemesis.after(pollInterval, func() { w.start(n) })
		return
	}
	switch err := n.Start(daemon.Start{Token: w.tokens[n]}); {
	// This error is expected, because the daemon was stopped while its Raft log's disk was hanging.
	case errors.Is(err, raftnode.ErrStoreStalled) && w.disks[n.Place()].hungLately():
		w.note("%v", err)
		w.nemesis.unhang(n)
		w.nemesis.after(restartAfter, func() { w.start(n) })
	case err != nil:
		w.problem("%s did not start again: %v", n.Name, err)
	default:
		w.places[n.Place()].Store(n)
	}
}

// kill simulates a crash of the daemon. It first unblocks any writes that hang on the daemon's disk.
func (w *world) kill(n *bubble.Node) {
	w.disks[n.Place()].release()
	n.Kill()
}
