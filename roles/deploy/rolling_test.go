//go:build e2e

// These tests run rolling deployments with real processes. They cover both ways to restart a daemon: an external
// program, and a supervisor on a Unix socket. Each daemon binary that they deploy is this test binary, with some
// bytes appended (a trailer) that select its behaviour.

package deploy_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/deploy/provider"
	processes "github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
	"github.com/forgeyard/forgeyard/testkit/steady"
)

const (
	trailerSize = 16
	crashes     = "image: crashes"
	neverReady  = "image: unready"
)

// actOnTrailer reads the text that a test has appended to this executable, and makes the daemon behave accordingly, for example by crashing.
func actOnTrailer(out *daemon.Outside) {
	self, err := os.Open("/proc/self/exe")
	if err != nil {
		panic(err)
	}
	defer self.Close()
	_, _ = self.Seek(-trailerSize, io.SeekEnd)
	trailer, _ := io.ReadAll(self)
	switch strings.TrimSpace(string(trailer)) {
	case crashes:
		os.Exit(3)
	case neverReady:
		out.Modules = append(out.Modules, func(daemon.Host) (daemon.Module, error) {
			return daemon.Module{Name: "broken", Checks: []server.Check{{Name: "broken", Ask: func(context.Context) error { return errors.New("it never warms up") }}}}, nil
		})
	}
}

// image makes a distinct daemon image by appending trailer to a copy of binary. It returns the copy's path and SHA-256.
func image(t testing.TB, binary, trailer string) (path, digest string) {
	content, err := os.ReadFile(binary)
	require.NoError(t, err)
	content = fmt.Appendf(content, "%*s", trailerSize, trailer)
	path = filepath.Join(t.TempDir(), "forgeyard")
	require.NoError(t, os.WriteFile(path, content, 0o700))
	return path, fmt.Sprintf("%x", sha256.Sum256(content))
}

type rollingFleet struct {
	*processFleet
	binary string
}

func startRolling(t *testing.T, supervised bool, env ...string) rollingFleet {
	self, err := os.Executable()
	require.NoError(t, err)
	env = append(env, asDaemon+"=1", "FORGEYARD_ROLES=[DeploymentCoordinator]")
	f := rollingFleet{startProcesses(t, processes.Options{Binary: self, Rolling: supervised, Env: env}), self}
	f.settled()
	return f
}

func (f rollingFleet) cli(line string) outcome {
	var endpoints []string
	for _, n := range f.Nodes() {
		endpoints = append(endpoints, n.Endpoint())
	}
	return runCLI(f.t, endpoints[0], line+" --endpoint "+strings.Join(endpoints[1:], " --endpoint "))
}

func (f rollingFleet) artifact(trailer string) (file, digest string) {
	binary, digest := image(f.t, f.binary, trailer)
	require.Contains(f.t, f.cli("deploy build --image "+binary+" --out "+binary+".tar").succeeded(), digest[:12])
	return binary + ".tar", digest
}

// newest is the newest deployment, from any daemon that answers.
func (f rollingFleet) newest() (t model.Target) {
	await(f.t, "a daemon lists the deployments", func() bool {
		return slices.ContainsFunc(f.Nodes(), func(n *processes.Node) bool {
			var list model.ListDocument
			if n.Call(f.t.Context(), http.MethodGet, "/v1/deployments", nil, &list) != nil {
				return false
			}
			t = list.Targets[0]
			return true
		})
	})
	return t
}

// images waits for a healthy fleet with no drained node, and returns the digest of the binary that each node runs.
func (f rollingFleet) images() (digests []string) {
	f.settled()
	var nodes []model.NodeStatus
	await(f.t, "every node reports its image", func() bool { // Wait, because a new process must hash its executable before it can report it.
		nodes = ask[model.StatusDocument](f.api(f.Nodes()[0]), http.MethodGet, "/v1/deploy/status", nil).Nodes
		return !slices.ContainsFunc(nodes, func(n model.NodeStatus) bool { return n.Report == nil })
	})
	for _, n := range nodes {
		digests = append(digests, n.Report.Image.Hex())
	}
	return digests
}

func (f rollingFleet) armAll(actions ...string) {
	for _, action := range actions {
		for _, n := range f.Nodes() {
			f.faults(n).arm(f.t, "stop "+action)
		}
	}
}

// stoppedAt waits until an injected fault blocks the coordinator just after it has stored the given
// action. It disables that fault on the other nodes, and returns the blocked node.
func (f rollingFleet) stoppedAt(action string) (owner *processes.Node) {
	f.t.Helper()
	await(f.t, "the coordinator stores "+action, func() bool {
		i := slices.IndexFunc(f.Nodes(), func(n *processes.Node) bool { return f.faults(n).hit("stop " + action) })
		if i >= 0 {
			owner = f.Nodes()[i]
		}
		return i >= 0
	})
	for _, n := range f.Nodes() {
		f.faults(n).once("stop " + action)
	}
	return owner
}

func (f rollingFleet) crash(n *processes.Node) {
	require.NoError(f.t, n.Kill())
	require.NoError(f.t, n.Resume(f.t.Context()))
}

func actions(t model.Target, node string) (list []string) {
	for _, s := range t.RollingSteps {
		if s.Name == node {
			list = append(list, string(s.Action))
		}
	}
	return list
}

// systemd simulates the service manager that testdata/systemd/systemctl talks to.
type systemd struct {
	dir      string
	mu       sync.Mutex
	restarts map[string]int
	hold     bool // makes systemctl restart hang after the restart
}

func (s *systemd) serve(t *testing.T, n *processes.Node) {
	file := func(name string) string { return filepath.Join(s.dir, n.Name+"."+name) }
	publish := func(state string) {
		for name, value := range map[string]any{"MainPID": n.PID(), "SubState": state, "ExecMainStatus": 0} {
			assert.NoError(t, os.WriteFile(file("new"), fmt.Appendln(nil, value), 0o600))
			assert.NoError(t, os.Rename(file("new"), file(name)))
		}
	}
	for restarted := false; t.Context().Err() == nil; <-time.After(25 * time.Millisecond) {
		_, err := os.Stat(file("restart"))
		if err == nil && !restarted {
			publish("stop-sigterm")
			assert.NoError(t, n.Replace(t.Context(), filepath.Join(s.dir, n.Name, "current")))
			restarted = true
			s.update(func() { s.restarts[n.Name]++ })
		}
		publish(n.State()) // Publish the node's state unchanged, because the harness already uses systemd's names "running" and "dead".
		s.update(func() {
			if restarted && !s.hold {
				restarted = false
				assert.NoError(t, os.Remove(file("restart")))
			}
		})
	}
}

func (s *systemd) update(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

func TestRollingUpgradeResumesAfterAKillInEachStep(t *testing.T) {
	units := &systemd{dir: t.TempDir(), restarts: map[string]int{}}
	script, err := filepath.Abs("testdata/systemd/provider")
	require.NoError(t, err)
	t.Setenv("UNITS", units.dir)
	f := startRolling(t, false, "FORGEYARD_DEPLOY_PROVIDER="+script)
	var served sync.WaitGroup
	t.Cleanup(served.Wait)
	for _, n := range f.Nodes() {
		served.Go(func() { units.serve(t, n) })
	}
	f.conclude(f.Nodes()[0], f.start(f.Nodes()[0]), model.Live, "")
	file, digest := f.artifact("next")
	require.Contains(t, f.cli("deploy plan "+file).succeeded(), "on 3 nodes, one at a time")
	leader, _, _ := f.settled()

	turn := []string{"stage", "drain", "replace", "verify", "undrain", "done"}
	f.armAll(turn...)
	f.cli("deploy apply --no-wait " + file).succeeded()
	for _, action := range turn {
		owner := f.stoppedAt(action)
		if action == "done" {
			require.Contains(t, f.cli("deploy pause").succeeded(), "paused")
		}
		f.crash(owner)
	}
	f.settled()
	first := f.newest().RollingSteps
	require.Len(t, first, len(turn), "a pause holds the second node")
	require.NotEqual(t, leader.Name, first[0].Name, "followers go first")
	require.Len(t, slices.CompactFunc(slices.Clone(first), func(a, b model.RollingStep) bool { return a.Epoch == b.Epoch }), len(turn), "each step was stored by a new epoch")
	require.Contains(t, f.conclude(leader, f.api(leader).apply(deploytest.Artifact("other")), model.Refused, "precondition_failed").Cause, "is in flight")

	// While the second node is upgraded, kill the coordinator after the provider has restarted that node, but before the provider replies.
	f.armAll("done")
	units.update(func() { units.hold = true })
	id := ask[model.StatusDocument](f.api(leader), http.MethodGet, "/v1/deploy/status", nil).Pending.ID
	f.cli("deploy resume --no-wait").succeeded()
	await(t, "the second restart", func() (done bool) {
		units.update(func() { done = len(units.restarts) == 2 })
		return done
	})
	owner, _, err := f.RoleOwner(t.Context(), role, 0)
	require.NoError(t, err)
	f.crash(owner)
	owner = f.stoppedAt("done")
	f.cli("deploy pause").succeeded()
	units.update(func() { units.hold = false })
	f.crash(owner)

	// The last node coordinates its own replacement, which kills the coordinator.
	last := f.Nodes()[slices.IndexFunc(f.images(), func(d string) bool { return d != digest })]
	if owner, _, _ = f.settled(); owner != last {
		f.cli("cluster transfer-leader --yes " + last.Name).succeeded()
	}
	f.armAll("drain")
	f.cli("deploy resume --no-wait").succeeded()
	require.Equal(t, last.Name, f.stoppedAt("drain").Name)
	f.crash(last)

	target := f.api(f.Nodes()[slices.IndexFunc(f.Nodes(), func(n *processes.Node) bool { return n != last })]).ended(model.Target{ID: id})
	require.Equal(t, model.Live, target.State, target.Cause)
	require.Equal(t, []string{digest, digest, digest}, f.images())
	for _, n := range f.Nodes() {
		require.Equal(t, turn, actions(target, n.Name))
		require.Equal(t, "replaced", outcomes(target)[n.Name])
		units.update(func() { require.Equal(t, 1, units.restarts[n.Name], n.Name) })
	}
	stale := provider.Request{Name: last.Name, Generation: 1, Epoch: first[0].Epoch, Image: first[0].Previous.Hex()}
	require.ErrorContains(t, provider.Open(script).Replace(t.Context(), stale), "is stale")
}

func TestRollingUpgradeRestoresTheOldBinaryIfTheNewOneFails(t *testing.T) {
	f := startRolling(t, true, "FORGEYARD_DEPLOY_STEP_TIMEOUT=8s")
	before := f.images()
	fails := func(trailer, cause string) {
		file, _ := f.artifact(trailer)
		leader, epoch, _ := f.settled()
		text := f.cli("deploy apply " + file).exited(cli.ExitFailed)
		require.Contains(t, text, "FY-DEPLOY-015")
		target := f.newest()
		require.Equal(t, model.Failed, target.State)
		require.Contains(t, target.Cause, cause)
		require.Equal(t, []string{"stage", "drain", "replace", "verify", "restore", "verify-restore", "undrain", "done"}, actions(target, target.RollingSteps[0].Name))
		require.Len(t, target.RollingSteps, 8, "it stops at the first node")
		require.Equal(t, "restored", outcomes(target)[target.RollingSteps[0].Name])
		require.True(t, *target.Receipt.RollbackVerified)
		require.Equal(t, before, f.images())
		// An unchanged role epoch proves that the cluster never lost its quorum during the upgrade.
		status, err := leader.Status(t.Context())
		require.NoError(t, err)
		require.True(t, slices.ContainsFunc(status.RoleRows, func(r health.RoleRow) bool { return r.Role == role && r.Epoch == epoch }))
	}
	fails(crashes, "the process stopped with status 3")
	fails(neverReady, "broken: it never warms up")

	// An abort must put the old binary back on the node that is being upgraded. That must work even if the
	// coordinator dies during "restore", and again during "verify-restore".
	file, digest := f.artifact("good")
	f.armAll("verify", "restore", "verify-restore")
	f.cli("deploy apply --no-wait " + file).succeeded()
	owner := f.stoppedAt("verify")
	ask[model.Target](f.api(owner), http.MethodPost, "/v1/deployments/"+f.newest().ID+"/abort", nil)
	f.crash(owner)
	f.crash(f.stoppedAt("restore"))
	f.crash(f.stoppedAt("verify-restore"))
	await(t, "the abort ends", func() bool { return f.newest().State.Final() })
	require.EqualValues(t, "aborted", f.newest().Code)
	require.Equal(t, before, f.images())

	f.waitsForMaintenanceAndQuorum(t, file, digest)
	f.leavesAnUnknownStepAlone(t, file)
	require.Equal(t, before, f.images())

	// Without faults, the leader drains itself last, and its successor finishes the deployment.
	leader, _, _ := f.settled()
	require.Contains(t, f.cli("deploy apply "+file).succeeded(), "replaced")
	steps := f.newest().RollingSteps
	require.Equal(t, leader.Name, steps[len(steps)-1].Name)
	require.Equal(t, []string{digest, digest, digest}, f.images())
	require.Equal(t, 6, strings.Count(f.cli("deploy apply "+file).succeeded(), "unchanged"), "three in the progress, three in the receipt")

	stale := provider.Request{Name: leader.Name, Generation: 1, Epoch: fsm.Epoch(1), Image: before[0]}
	require.ErrorContains(t, provider.Open("unix://"+filepath.Join(f.Dir(), "images", "provider.sock")).Replace(t.Context(), stale), "is stale")
}

func TestRollingUpgradeRefusesBadRequests(t *testing.T) {
	s := newStandalone(t, "")
	self, err := os.Executable()
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "image.tar")
	run := func(line string) outcome { return runCLI(t, s.base, line) }
	require.Contains(t, run("deploy build --out "+file+" --image rolling_test.go").exited(cli.ExitFailed), "not a daemon binary")
	require.NoFileExists(t, file)
	run("deploy build --out " + file + " --image " + self).succeeded()
	require.Contains(t, run("deploy plan "+file).exited(cli.ExitRefused), "deploy.provider")
	run("release create forgeyard 2.0 --file rolling_test.go --file DESIGN.md").succeeded()
	require.Contains(t, run("deploy apply --release forgeyard/2.0").exited(cli.ExitUsage), "DESIGN.md")
	require.Contains(t, run("deploy apply --release forgeyard/2.0/DESIGN.md").exited(cli.ExitRefused), "deploy.provider")

	require.NoError(t, os.Truncate(file, 1<<20))
	require.Contains(t, run("deploy apply "+file).text, "cut short")
	absent, err := deploy.StoredImage("sha256:"+strings.Repeat("0", 64), "nowhere")
	require.NoError(t, err)
	_, text := s.do(http.MethodPost, "/v1/deployments", absent)
	require.Contains(t, text, "was not uploaded")
}

// BenchmarkRollingUpgrade times five rolling upgrades of three daemons, under a load of 50 requests a second.
func BenchmarkRollingUpgrade(b *testing.B) {
	binary := scenario.Binary(b)
	f := rollingFleet{startProcesses(b, processes.Options{Binary: binary, Rolling: true, Fsync: true}), binary}
	finish, err := steady.Start(f.Fleet)
	require.NoError(b, err)
	defer finish()
	var seconds []float64
	for i := range 5 {
		file, _ := f.artifact(fmt.Sprint(i))
		began := time.Now()
		f.cli("deploy apply " + file).succeeded()
		seconds = append(seconds, time.Since(began).Seconds())
	}
	sent, failed := finish()
	b.Log(seconds, failed)
	slices.Sort(seconds)
	b.ReportMetric(seconds[2], "median-s")
	b.ReportMetric(seconds[4], "max-s")
	b.ReportMetric(float64(sent), "requests")
	b.ReportMetric(float64(len(failed)), "failed-requests")
}
