// This file tests the actor tree of a busy daemon: every goroutine belongs to an entry (row) of the tree, and the daemon survives a panic in any entry.

package actorchaos

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"path"
	"path/filepath"
	"regexp"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/source"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/channels"
	"github.com/forgeyard/forgeyard/testkit/history"
	"github.com/forgeyard/forgeyard/testkit/internal/application"
	"github.com/forgeyard/forgeyard/testkit/internal/dbclock"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// busyDaemon is a fleet whose first daemon builds, promotes, deploys, issues certificates, runs tasks and notifies.
type busyDaemon struct {
	*bubble.Fleet
	t    *testing.T
	node *bubble.Node
}

// withBusyDaemon runs a test under traffic, and then lets the traffic end and checks its invariants.
func withBusyDaemon(t *testing.T, test func(busyDaemon), afterwards func(busyDaemon)) {
	withBusyFleet(t, 1, func(*daemon.Outside) {}, test, afterwards)
}

func withBusyFleet(t *testing.T, size int, equip func(*daemon.Outside), test func(busyDaemon), afterwards func(busyDaemon)) {
	db, dir := pgtest.New(t), t.TempDir()
	builds, app := pushes.NewTraffic(t, filepath.Join(dir, "git"), "[test]"), application.New(t, dir)
	synctest.Test(t, func(t *testing.T) {
		ctx, releases := t.Context(), channels.NewTraffic(filepath.Join(dir, "releases"))
		clock, err := dbclock.Start(context.Background(), db.Super)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, clock.Close()) })
		c, err := pgx.Connect(ctx, db.Super)
		require.NoError(t, err)
		defer c.Close(context.Background())
		require.NoError(t, history.Install(ctx, c))
		d := busyDaemon{t: t}
		pprof.Do(ctx, pprof.Labels(daemonLabel, t.Name()), func(context.Context) {
			d.Fleet = bubble.NewWith(t, db, bubble.Options{
				Size: size, Seed: 1, Log: io.Discard,
				Config: func(cfg *config.Config) { builds.Configure(cfg); releases.Configure(cfg); app.Configure(cfg) },
				Outside: func(_ *bubble.Node, out *daemon.Outside) {
					releases.Equip(out)
					app.Equip(out)
					equip(out)
					// Slow the steps down, so that the workers stay in the tree long enough to be seen.
					out.Source.At = func(source.Step) { <-time.After(100 * time.Millisecond) }
				},
			})
		})
		d.node = d.Nodes[0]
		d.StartAgent("agent", 4, runner.ExecutorFunc(func(context.Context, runner.Task, io.Writer) runner.Exit { return runner.Exit{Code: new(0)} }))
		d.StartHost("web1")
		ask := func(ctx context.Context, _ int, method, path string, header http.Header, req, resp any) (int, error) {
			return d.node.Ask(ctx, method, path, header, req, resp)
		}
		client := func(int) *http.Client { return d.node.Client() }
		builds.Start(ctx, ask, 4*time.Second)
		releases.Start(ctx, ask, 2*time.Second)
		deployments := rollouts.Start(ctx, client, d.Hosts, 4*time.Second)
		app.Start(ctx, client, d.Hosts, 2*time.Second)
		t.Cleanup(func() { builds.Wait(); releases.Wait(); deployments.Wait(); app.Wait() })
		for _, pattern := range []string{"services/host-links/*", "services/agent-sessions/agent:*", "roles/DeploymentCoordinator/*/certificates/*"} {
			// Wait for these actors only if there is a single daemon. With several, the hosts and agents may be connected to a different one.
			if size == 1 {
				d.await(pattern)
			}
		}

		test(d)

		d.Await("the builds end", func() bool { return builds.Stop(ctx, c) })
		d.Await("the promotions end", releases.Stop)
		d.Await("the rollouts end", func() bool { return deployments.Stop(ctx, c) })
		d.Await("the application is at rest", func() bool { return app.Stop(ctx, c) })
		built, err := builds.Verdict(ctx, c)
		require.NoError(t, err)
		published, err := releases.Verdict(ctx, c)
		require.NoError(t, err)
		live, err := rollouts.Verdict(ctx, c)
		require.NoError(t, err)
		did, err := app.Verdict(ctx, c)
		require.NoError(t, err)
		recorded, err := history.Check(ctx, c)
		require.NoError(t, err)
		require.NoError(t, recorded.Err(map[string]int{"acquire": 1, "write active": 1}))
		t.Logf("%d builds, %d promotions, %d live rollouts, %+v", built, published, live, did)
		require.NotContains(t, []int{built, published, live, did.Certificates, did.Tasks, did.Gates, did.Notifications}, 0, "a kind of traffic is missing")
		afterwards(d)
	})
}

// find returns the first entry of the actor tree whose path matches the pattern.
func find(tree []model.ActorInfo, pattern string) (row model.ActorInfo, found bool) {
	for _, row := range tree {
		if matched, _ := path.Match(pattern, row.Path); matched {
			return row, true
		}
	}
	return row, false
}

// await waits until a running entry of the actor tree matches pattern. It returns that entry and the whole tree.
// Stopped entries are ignored, because a worker that panicked after its last step stays listed for two minutes.
func (d busyDaemon) await(pattern string) (row model.ActorInfo, tree []model.ActorInfo) {
	d.t.Helper()
	d.Await(pattern+" runs", func() (found bool) {
		tree = d.node.Actors().Tree()
		row, found = find(slices.DeleteFunc(slices.Clone(tree), func(row model.ActorInfo) bool { return !runs(row) }), pattern)
		return found
	})
	return row, tree
}

func runs(row model.ActorInfo) bool {
	return row.State == "running" && (row.Kind != model.KindRole || row.GuardState == cluster.GuardActive)
}

var epochInPath = regexp.MustCompile(`^(roles/\w+|leader)/\d+`)

// victims returns the path patterns of the actors to crash, with * in place of epochs. It covers the
// long-lived entries of the actor tree, and one worker from each of several pools.
func (d busyDaemon) victims() (patterns []string) {
	sampled := map[string]bool{}
	for _, row := range d.node.Actors().Tree() {
		if row.Kind == model.KindRoot || row.Kind == model.KindWorker && row.Role != 0 {
			continue
		}
		// When only a sample of the actors is tested, pick one loop per role, and one actor of every other kind.
		group := string(row.Kind)
		if row.Kind == model.KindLoop {
			group += row.Role.String()
		}
		if !testing.Short() || !sampled[group] {
			patterns, sampled[group] = append(patterns, epochInPath.ReplaceAllString(row.Path, "$1/*")), true
		}
	}
	return append(patterns, "roles/SourceCoordinator/*/build/*", "roles/DeploymentCoordinator/*/certificates/*", "roles/ReleaseCoordinator/*/promote/global")
}

// crash makes an actor panic, and waits until the tree shows a restart of it or of its parent.
func (d busyDaemon) crash(pattern string) {
	victim, before := d.await(pattern)
	require.NoError(d.t, d.node.Actors().Crash(victim.Path))
	d.Await("the tree shows the crash of "+victim.Path, func() bool {
		return slices.ContainsFunc(d.node.Actors().Tree(), func(row model.ActorInfo) bool {
			if victim.Kind == model.KindWorker && row.Path == victim.Parent && strings.Contains(row.LastFailure, "worker "+victim.Key+": panic") {
				return true
			}
			was, _ := find(before, row.Path)
			return (row.Path == victim.Path || row.Path == victim.Parent) && row.Restarts > was.Restarts && strings.Contains(row.LastFailure, "crash requested")
		})
	})
	d.await(pattern)
}

func TestDaemonSurvivesAPanicInEachActor(t *testing.T) {
	withBusyDaemon(t, func(d busyDaemon) {
		victims := d.victims()
		for _, pattern := range victims {
			d.crash(pattern)
			require.Empty(d.t, d.node.Ended(), pattern)
			<-time.After(500 * time.Millisecond)
			// Wait longer for the agent sessions, whose actors restart together and share one limit on restarts.
			if strings.HasPrefix(pattern, "services/agent-sessions") {
				<-time.After(3 * time.Second)
			}
		}
		d.t.Logf("%d rows have panicked: %s", len(victims), strings.Join(victims, " "))
	}, func(d busyDaemon) {
		require.NoError(d.t, d.node.Actors().Crash("root"))
		d.Await("a panic of the root ends the daemon", func() bool { return d.node.Ended() != "" })
	})
}

// daemonLabel is the pprof label that all of the daemon's goroutines inherit. An actor replaces it with its own label.
const daemonLabel = "daemon"

// outsideTheTree lists the daemon's goroutines that are allowed to run outside any actor. The key is a
// prefix of the goroutine's outermost function, and the value is the reason.
var outsideTheTree = map[string]string{
	"transport":             "connections and streams, over which Raft runs; a stream of an agent or a host belongs to the service that handles it",
	"cluster/raftnode":      "Raft, which the tree follows",
	"cluster.(*Service)":    "revokes guards, and so must never wait for a mailbox",
	"cluster/membership":    "admits and repairs members, also while there is no role",
	"cluster/health":        "probes the other members, for the placement of roles",
	"roles/store.(*prober)": "tells whether PostgreSQL is writable, which decides whether roles may run here",
	"cmd/forgeyard/server":  "the API, which outlives the tree so that an operator can watch it stop; it recovers from a handler's panic",
	"cmd/forgeyard/daemon":  "starts before the tree or ends after it: the API's listener, the observer and the boot witness",

	"cmd/forgeyard/internal/recovery/bootwitness": "notices a copied data directory, and ends the daemon then",
	"testkit": "the simulated network and PostgreSQL's line",
}

var (
	labelOfActor = regexp.MustCompile(`# labels: .*"` + actors.Label + `":"([^"]+)"`)
	ourFunction  = regexp.MustCompile(`(?m)^#\s+0x\w+\s+github\.com/forgeyard/forgeyard/(\S+)`)
)

func TestEveryGoroutineHasAnActor(t *testing.T) {
	sample.Long(t)
	withBusyDaemon(t, func(d busyDaemon) {
		labelled, strays := map[string]bool{}, map[string]string{}
		for range 50 {
			<-time.After(70 * time.Millisecond)
			synctest.Wait()
			var profile bytes.Buffer
			require.NoError(d.t, pprof.Lookup("goroutine").WriteTo(&profile, 1))
			for stack := range strings.SplitSeq(profile.String(), "\n\n") {
				if m := labelOfActor.FindStringSubmatch(stack); m != nil {
					labelled[m[1]] = true
				} else if ours := ourFunction.FindAllStringSubmatch(stack, -1); ours != nil && strings.Contains(stack, `"`+daemonLabel+`":"`+d.t.Name()) {
					if name := ours[len(ours)-1][1]; !explained(name) || runsAModule(ours) {
						strays[name] = stack
					}
				}
			}
		}
		for name, stack := range strays {
			d.t.Errorf("%s has no actor. Make it a service, a loop or a worker:\n%s", name, stack)
		}
		for _, row := range d.node.Actors().Tree() {
			if row.Kind == model.KindLoop || row.Kind == model.KindService || row.Kind == model.KindWorker && row.Role == 0 && row.State == "running" {
				assert.True(d.t, labelled[row.Path], "no goroutine has the label %s", row.Path)
			}
		}
	}, func(busyDaemon) {})
}

func explained(function string) bool {
	for prefix := range outsideTheTree {
		if strings.HasPrefix(function, prefix) {
			return true
		}
	}
	return false
}

// runsAModule reports whether a goroutine's stack shows a daemon module's code running outside an actor, for example through
// Module.Background. It considers only goroutines that the packages daemon and transport started, which excludes API requests.
func runsAModule(functions [][]string) bool {
	outermost := functions[len(functions)-1][1]
	return (strings.HasPrefix(outermost, "cmd/forgeyard/daemon") || strings.HasPrefix(outermost, "transport")) &&
		slices.ContainsFunc(functions, func(f []string) bool {
			return strings.HasPrefix(f[1], "roles/") && !strings.HasPrefix(f[1], "roles/store")
		})
}
