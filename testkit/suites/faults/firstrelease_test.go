//go:build e2e

// This file tests the current binary in a cluster with daemons of Forgeyard's first published version.
// Those daemons support neither newer job fields nor feature versions.

package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
)

func TestOldDaemonsForwardUnknownJobFields(t *testing.T) {
	t.Parallel()
	o := startReleased(t, released.BinaryOf(t, released.First), fleet.Options{})
	releasedBuildsDropNoJobField(t, o)
	activationWaitsForEveryBuild(t, o)
}

// releasedBuildsDropNoJobField checks that daemons of an old Forgeyard version preserve unknown job
// fields. As a side effect, it upgrades one Raft follower to the current binary.
func releasedBuildsDropNoJobField(t *testing.T, o installation) {
	nodes := o.leaderLast()
	node, leader := nodes[0], nodes[2]
	file := filepath.Join(t.TempDir(), "report.yaml")
	run := `jobs: [{name: test, run: "touch a.xml; exit 1", outputs: [{name: report, path: "*.xml", when: always}]}]`
	require.NoError(t, os.WriteFile(file, []byte(run), 0o600))
	refusal, _ := o.try("run", "submit", file, "--endpoint", node.Endpoint())
	require.Contains(t, refusal, `"when"`)

	// An upgraded daemon accepts the run and then stops. That leaves only daemons of the old Forgeyard version to schedule and deliver the run.
	o.replace(node, o.current)
	o.run("run", "submit", file, "--endpoint", node.Endpoint())
	o.stop(node)
	var id string
	require.NoError(t, o.Query(t.Context(), `SELECT id FROM forge.runs`, nil, &id))
	o.await("the released agents do not fit", func() bool {
		why, _ := o.try("run", "why", id, "--endpoint", leader.Endpoint())
		return strings.Contains(why, "lacks forgeyard:outputs")
	})

	agent := o.Agents()[0]
	require.NoError(t, agent.Kill())
	require.NoError(t, agent.Start())
	require.NoError(t, o.WaitFinished(t.Context(), 1))
	var kept string
	require.NoError(t, o.Query(t.Context(), `SELECT concat_ws(' ', l.agent_id, l.outcome, x.name) FROM forge.leases l JOIN forge.artifacts x ON x.lease_id = l.id`, nil, &kept))
	require.Equal(t, agent.Name+" failed report", kept)
	require.NoError(t, node.Resume(t.Context()))
	o.awaitReady(node)
	o.requireHealthyVoters(len(nodes))
}

// activationWaitsForEveryBuild checks that a feature version can be activated only when every daemon
// runs the new binary. It upgrades the daemons one at a time, and downgrades some in between.
func activationWaitsForEveryBuild(t *testing.T, o installation) {
	nodes := o.leaderLast()
	// switchTo restarts a node with the given binary. It does not wait for readiness, because a node that
	// is drained or in maintenance never becomes ready.
	switchTo := func(binary string, n *fleet.Node) {
		o.install(binary)
		o.restart(n)
	}
	o.replace(nodes[0], o.current)
	o.replace(nodes[1], o.current)
	o.replace(nodes[2], o.previous) // Restarting this daemon passes the leadership to one with the new binary.
	upgraded, heldBack := []string{"--endpoint", nodes[0].Endpoint()}, "held back by "+nodes[2].Name

	artifact := filepath.Join(t.TempDir(), "modules.tar")
	require.NoError(t, os.WriteFile(artifact, deploytest.Artifact("1"), 0o600))
	o.await("an upgraded daemon coordinates deployments", func() bool {
		text, _ := o.try(append(upgraded, "deploy", "status")...)
		return strings.Contains(text, ", epoch ")
	})
	refusal := o.expect(cli.ExitRefused, "FY-DEPLOY-002", append(upgraded, "deploy", "apply", artifact)...)
	require.Contains(t, unwrapped(refusal), nodes[2].Name+": it has no deployment participant")
	o.requireHeldBack(nodes[0], nodes[2], released.First)

	// These commands need an administration socket, and Forgeyard's first release does not have them.
	socket := "unix://" + filepath.Join(nodes[0].DataDir(), "admin.sock")
	admin := func(words ...string) []string {
		return append([]string{"cluster"}, append(words, "--yes", "--endpoint", socket)...)
	}
	timed := admin("maintenance", "read-only", "--reason", "upgrade", "--for", "1h")
	o.expect(cli.ExitRefused, heldBack, admin("activate")...)
	o.expect(cli.ExitRefused, heldBack, timed...)
	o.expect(0, "older build", admin("transfer-leader", nodes[2].Name)...)
	require.Equal(t, nodes[2], o.leader())
	o.replace(nodes[2], o.previous)
	o.run(admin("maintenance", "read-only", "--reason", "upgrade")...)
	o.run(admin("drain", nodes[1].Name)...)
	switchTo(o.previous, nodes[1])
	o.await("the released build shows the maintenance", func() bool {
		s, err := nodes[1].Status(t.Context())
		return err == nil && s.Maintenance.State.String() == "ReadOnly"
	})

	switchTo(o.current, nodes[1])
	switchTo(o.current, nodes[2])
	o.expect(cli.ExitRefused, "run: forgeyard --endpoint '"+socket+"' cluster activate", timed...)
	o.expect(0, fmt.Sprintf("feature version: 0 -> %d", fsm.LatestFeature()), admin("activate")...)
	o.expect(0, "until", timed...)
}
