//go:build e2e

// These tests use real processes to check the deployment transaction, a paused coordinator, and convergence at boot.

package deploy_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/agent"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	processes "github.com/forgeyard/forgeyard/testkit/fleet"
)

// asDaemon is the variable that makes the test binary run as a daemon with injected faults. It embeds the daemon with
// its own Loader, as a user's program would.
const asDaemon = "DEPLOY_TEST_AS_DAEMON"

func TestMain(m *testing.M) {
	if os.Getenv(asDaemon) == "" {
		os.Exit(m.Run())
	}
	build := cli.BuildVersion("")
	withFaults := daemon.CommandWithOutside(build, func(out *daemon.Outside) {
		out.Deploy = faults("faults").options()
		actOnTrailer(out)
	})
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	os.Exit(cli.Run(ctx, cli.System(), cli.Deps{Daemon: withFaults, Agent: agent.Command(build.Version)}, os.Args[1:]))
}

type processFleet struct {
	*processes.Fleet
	t        testing.TB
	versions int
	live     string
}

func startProcesses(t testing.TB, opts processes.Options) *processFleet {
	var err error
	opts.Dir, err = os.MkdirTemp("", "deploy")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(opts.Dir)) })
	opts.Agents, opts.Modules = 1, true
	f, err := processes.Start(t.Context(), opts)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		require.NoError(t, f.Stop(ctx))
	})
	return &processFleet{Fleet: f, t: t}
}

func startFaultyProcesses(t *testing.T) *processFleet {
	self, err := os.Executable()
	require.NoError(t, err)
	return startProcesses(t, processes.Options{Binary: self, Env: []string{
		asDaemon + "=1", "FORGEYARD_ROLES=[DeploymentCoordinator]",
		"OPENAGENTS_FORGE_DEPLOY_TIMEOUT_MS=2000", "OPENAGENTS_FORGE_BOOT_RETRY_MAX_MS=250", "OPENAGENTS_FORGE_EXPECTED_FLEET_SIZE=3",
	}})
}

func (f *processFleet) api(n *processes.Node) api {
	return api{f.t, func() *http.Client { return http.DefaultClient }, n.Endpoint()}
}

func (f *processFleet) faults(n *processes.Node) faults {
	return faults(filepath.Join(filepath.Dir(n.DataDir()), "faults"))
}

func (f *processFleet) settled() (owner *processes.Node, epoch fsm.Epoch, others []*processes.Node) {
	f.t.Helper()
	for _, n := range f.Nodes() {
		await(f.t, "all are healthy", func() bool {
			s, err := n.Status(f.t.Context())
			return err == nil && s.Headline != health.NoQuorum && s.Quorum.VotersHealthy == 3 && s.Roles.Active == s.Roles.Runnable
		})
		f.api(n).runs(f.live)
	}
	owner, epoch, err := f.RoleOwner(f.t.Context(), role, 0)
	require.NoError(f.t, err)
	return owner, epoch, slices.DeleteFunc(f.Nodes(), func(n *processes.Node) bool { return n == owner })
}

func (f *processFleet) start(n *processes.Node) model.Target {
	f.versions++
	return f.api(n).apply(deploytest.Artifact(fmt.Sprint(f.versions)))
}

func (f *processFleet) conclude(n *processes.Node, t model.Target, want model.State, code string) model.Target {
	f.t.Helper()
	t = f.api(n).ended(t)
	require.Equal(f.t, want, t.State, t.Cause)
	require.EqualValues(f.t, code, t.Code, t.Cause)
	if want == model.Live {
		f.live = fmt.Sprint(f.versions)
	}
	return t
}

// Tests with real daemons do not run in parallel, because a leader that is starved of CPU would cause an election and fail them.
func TestRealDaemonsDeployAtomicallyDespiteFailures(t *testing.T) {
	f := startFaultyProcesses(t)
	prove := func(name string, proof func(t *testing.T, owner, odd, third *processes.Node)) {
		require.True(t, t.Run(name, func(t *testing.T) {
			f.t = t
			owner, _, others := f.settled()
			proof(t, owner, others[0], others[1])
			f.settled()
		}))
	}
	prove("three-node commit", func(t *testing.T, owner, odd, third *processes.Node) {
		target := f.conclude(odd, f.start(odd), model.Live, "")
		require.Equal(t, map[string]string{owner.Name: "committed", odd.Name: "committed", third.Name: "committed"}, outcomes(target))
		require.Equal(t, owner.Name, target.Receipt.ExpectedNodes[0].Name, "the coordinator is the canary")
		var order []model.Phase
		for _, s := range target.Deployment.Steps {
			order = append(order, s.Phase)
		}
		require.Equal(t, phases[:6], order)
	})
	prove("remote apply failure", func(t *testing.T, owner, odd, third *processes.Node) {
		f.faults(odd).arm(t, "activate once")
		target := f.conclude(owner, f.start(owner), model.Reverted, "apply_failed")
		require.Equal(t, map[string]string{owner.Name: "restored", odd.Name: "restored", third.Name: "restored"}, outcomes(target))
		require.EqualValues(t, "passed", target.Receipt.Canary)
	})
	prove("unverified rollback", func(t *testing.T, owner, odd, third *processes.Node) {
		f.faults(odd).arm(t, "activate")
		target := f.conclude(owner, f.start(owner), model.Failed, "apply_failed")
		require.Equal(t, "rollback_unverified", outcomes(target)[odd.Name])
		f.api(third).runs(f.live)
		require.False(t, f.api(odd).ready())
		require.Contains(t, f.conclude(owner, f.start(owner), model.Refused, "precondition_failed").Cause, odd.Name+": rollback_unverified")
		f.faults(odd).disarm(t, "activate")
	})
	prove("remote timeout", func(t *testing.T, owner, odd, _ *processes.Node) {
		f.faults(odd).arm(t, "lose-reply apply")
		f.faults(odd).arm(t, "timeout rollback")
		target := f.conclude(owner, f.start(owner), model.Failed, "timeout")
		require.False(t, *target.Receipt.RollbackVerified)
		require.Equal(t, "unreachable", outcomes(target)[odd.Name])
	})
	prove("membership loss before commit", func(t *testing.T, owner, odd, _ *processes.Node) {
		f.faults(owner).arm(t, "hold commit")
		target := f.start(owner)
		await(t, "the commit phase", func() bool { return f.faults(owner).hit("hold commit") })
		require.NoError(t, odd.Kill())
		require.NoError(t, odd.Resume(t.Context()))
		await(t, "the membership shows the new process", func() bool {
			return slices.ContainsFunc(ask[model.StatusDocument](f.api(owner), http.MethodGet, "/v1/deploy/status", nil).Nodes, func(n model.NodeStatus) bool {
				return n.Name == odd.Name && n.Report != nil && n.Report.Incarnation == n.Incarnation
			})
		})
		require.False(t, f.api(odd).ready(), "it boots fenced")
		f.faults(owner).disarm(t, "hold commit")
		require.Equal(t, "restarted", outcomes(f.conclude(owner, target, model.Failed, "membership_changed"))[odd.Name])
	})
	for _, phase := range phases {
		prove("coordinator paused in "+string(phase), func(t *testing.T, _, _, _ *processes.Node) {
			owner, epoch, others := f.settled()
			hold := "hold " + string(phase)
			f.faults(owner).arm(t, hold)
			if phase == model.PhaseRollback {
				f.faults(others[0]).arm(t, "error commit")
			}
			target := f.start(others[0])
			await(t, hold, func() bool { return f.faults(owner).hit(hold) })
			require.NoError(t, owner.Pause(t.Context()))
			f.faults(owner).disarm(t, hold)
			target = f.api(others[0]).ended(target)
			requireRecovered(t, target, phase, epoch, owner.Name)
			if target.State == model.Live {
				f.live = fmt.Sprint(f.versions)
			}
			require.NoError(t, owner.Resume(t.Context()))
			f.settled()
			require.Equal(t, target, f.api(owner).ended(target), "the resumed coordinator changes nothing")
		})
	}
}

// This test needs a new fleet, because it asserts the exact contents of the cache.
func TestRealDaemonLoadsTheLiveRevisionAtBootOrReportsWhyNot(t *testing.T) {
	f := startFaultyProcesses(t)
	owner, _, others := f.settled()
	n := others[0]
	cache := filepath.Join(n.DataDir(), "cache", "deploy")
	entry := func(version int) string {
		return strings.TrimPrefix(deploytest.Revision(deploytest.Artifact(fmt.Sprint(version))), "sha256:") + ".tar"
	}
	caches := func(names ...string) {
		t.Helper()
		slices.Sort(names)
		await(t, fmt.Sprint("the cache holds exactly ", names), func() bool {
			entries, _ := os.ReadDir(cache)
			return slices.EqualFunc(entries, names, func(e os.DirEntry, name string) bool { return e.Name() == name })
		})
	}
	restart := func(while func()) {
		require.NoError(t, n.Kill())
		while()
		require.NoError(t, n.Resume(t.Context()))
	}
	refuses := func(reason string) {
		t.Helper()
		await(t, "it is degraded", func() bool {
			_, text := f.api(n).do(http.MethodGet, "/status", nil)
			return strings.TrimSpace(text) == `{"state":"degraded","boot_convergence":"degraded"}`
		})
		require.False(t, f.api(n).ready())
		_, text := f.api(n).do(http.MethodGet, "/v1/deploy/status", nil)
		require.Contains(t, text, reason)
	}

	for range 3 {
		f.conclude(owner, f.start(owner), model.Live, "")
	}
	caches(entry(2), entry(3)) // Only the live bundle and its predecessor are kept.

	restart(func() { require.NoError(t, os.RemoveAll(cache)) })
	f.api(n).runs("3")
	caches(entry(2), entry(3))

	restart(func() {
		require.NoError(t, os.WriteFile(filepath.Join(cache, entry(3)), deploytest.Artifact("other"), 0o600))
	})
	f.api(n).runs("3")
	caches(entry(2), entry(3), "damaged")

	kept := filepath.Join(f.Dir(), "cas", "kept")
	restart(func() {
		require.NoError(t, os.RemoveAll(cache))
		require.NoError(t, os.Rename(kept, kept+".away"))
	})
	refuses("fetch bundle")
	f.api(owner).runs("3") // A node that has already loaded the live revision keeps serving without the artifact store.
	require.NoError(t, os.RemoveAll(kept))
	require.NoError(t, os.Rename(kept+".away", kept))
	f.api(n).runs("3")

	configFile := filepath.Join(filepath.Dir(n.DataDir()), "forgeyard.ron")
	settings, err := os.ReadFile(configFile)
	require.NoError(t, err)
	restart(func() {
		require.NoError(t, os.WriteFile(configFile, bytes.Replace(settings, []byte(`"hook.", `), nil, 1), 0o600))
	})
	refuses("not on the allowlist (deploy.allow): hook.version")
	restart(func() { require.NoError(t, os.WriteFile(configFile, settings, 0o600)) })
	f.settled()

	// A forced rollback does not contact the nodes. A node that was paused meanwhile must not report ready on the old revision.
	require.NoError(t, n.Pause(t.Context()))
	socket := "unix://" + filepath.Join(owner.DataDir(), "admin.sock")
	require.Contains(t, runCLI(t, socket, "deploy rollback --force --yes").succeeded(), "forced")
	require.NoError(t, n.Resume(t.Context()))
	await(t, "it runs the predecessor", func() bool { return f.api(n).version() == "2" })

	sql, err := pgx.Connect(t.Context(), f.DSN("forgeyard_app"))
	require.NoError(t, err)
	defer sql.Close(context.Background())
	_, err = sql.Exec(t.Context(), `INSERT INTO forge.deploy_targets (id, revision, manifest_sha256, repository, source_sha, build_id, modules, forced, requested_by)
		VALUES (repeat('0', 26), '', '', '', '', '', '{hook.version}', true, 'test')`)
	require.NoError(t, err)
	refuses("lists modules but has no bundle")
}
