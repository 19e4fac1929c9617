//go:build e2e

// This file upgrades a fleet that runs the previous release, following the steps in docs/upgrades.md.

package faults

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
)

const storingRun = `(name: %[1]q, jobs: [(name: "write", argv: ["sh", "-c", "echo log of %[1]s; echo file of %[1]s > out"], outputs: [(name: "out", path: "out")])])`

// store runs a job that leaves a log and an artifact.
func (o operator) store(name string) {
	file := filepath.Join(o.t.TempDir(), "run.ron")
	require.NoError(o.t, os.WriteFile(file, fmt.Appendf(nil, storingRun, name), 0o600))
	o.run("run", "submit", file, "--wait")
}

// reads asserts that daemon n serves the log and the artifact of the named run, which operator.store has created earlier.
func (o operator) reads(n *fleet.Node, name string) {
	var id string
	require.NoError(o.t, o.Query(o.t.Context(), `SELECT id FROM forge.runs WHERE name = $1`, []any{name}, &id))
	out := filepath.Join(o.t.TempDir(), "artifact")
	o.expect(0, "succeeded", "run", "show", id, "--endpoint", n.Endpoint())
	o.expect(0, "log of "+name, "run", "logs", id, "--endpoint", n.Endpoint())
	o.run("run", "artifacts", id, "write", "out", "--out", out, "--endpoint", n.Endpoint())
	content, err := os.ReadFile(filepath.Join(out, "out"))
	require.NoError(o.t, err)
	require.Equal(o.t, "file of "+name+"\n", string(content))
}

// publish creates a release and promotes it, both through one daemon.
func (o operator) publish(n *fleet.Node, version string) {
	file := filepath.Join(o.t.TempDir(), "app")
	require.NoError(o.t, os.WriteFile(file, []byte(version), 0o600))
	o.run("release", "create", "app", version, "--file", file, "--endpoint", n.Endpoint())
	o.expect(0, "Published", "release", "promote", "app", version, "--to", "stable", "--wait", "--endpoint", n.Endpoint())
}

// requireHeldBack asserts that an upgraded daemon reports which old daemon prevents the activation of the newest feature version.
func (o operator) requireHeldBack(upgraded, old *fleet.Node, build string) {
	for _, command := range []string{"members", "versions", "doctor"} {
		text, _ := o.try("cluster", command, "--endpoint", upgraded.Endpoint())
		require.Contains(o.t, unwrapped(text), fmt.Sprintf("feature version %d is held back by %s (build %s)", fsm.LatestFeature(), old.Name, build))
	}
}

// activate finishes an upgrade by activating the newest feature version.
func (o operator) activate(n *fleet.Node) {
	o.run("cluster", "activate", "--yes")
	o.await("the newest feature version is active", func() bool {
		var report model.Versions
		return n.Call(o.t.Context(), "GET", "/v1/cluster/versions", nil, &report) == nil && report.Active == fsm.LatestFeature()
	})
}

// requireEveryJobRanOnce waits for the jobs and checks their history.
func (o operator) requireEveryJobRanOnce() {
	require.NoError(o.t, o.WaitTerminal(o.t.Context()))
	verdict, err := o.Check(o.t.Context())
	require.NoError(o.t, err)
	require.Empty(o.t, verdict.Problems())
	require.Equal(o.t, verdict.Submitted, verdict.Succeeded)
	require.Equal(o.t, verdict.Submitted, verdict.LeasesMade, "no job was leased twice")
}

// This test does not run in parallel, because its load generator does not slow down when the machine is busy.
func TestFleetUpgradesFromThePreviousForgeyardVersion(t *testing.T) {
	o := startReleased(t, released.Binary(t), fleet.Options{Env: []string{fleet.CheapJobs}, Downloads: true, Git: true, Hosts: 2})
	oldCLI, nodes := o.oldCLI(), o.leaderLast()
	shop := openShop(oldCLI)
	served := shop.served()

	oldCLI.store("before")
	oldCLI.run("release", "channel", "set", "app/stable", "--publish", "downloads")
	oldCLI.publish(nodes[0], "before")
	// Upgrade one agent, to show that it and the new CLI work with daemons of the old release. The other agent keeps the old binary.
	agent := o.Agents()[0]
	o.install(o.current)
	require.NoError(t, agent.Kill())
	require.NoError(t, agent.Start())
	o.run("run", "submit", "--wait", "--label", agent.Name, "--", "true")
	finish := o.requests()
	o.replace(nodes[0], o.current)
	o.store("mixed")
	o.publish(nodes[0], "mixed")
	o.replace(nodes[1], o.current)
	if fsm.LatestFeature() > released.Feature {
		o.requireHeldBack(nodes[0], nodes[2], features.PreviousRelease)
	}
	o.replace(nodes[2], o.current)
	o.store("upgraded")
	link := o.Hosts()[0].Link // Upgrade one host's link process. The other link process and both keepers keep the old binary.
	require.NoError(t, link.Kill())
	require.NoError(t, link.Start())
	shop.requireWhole(nodes[0])
	require.Equal(t, served, shop.served(), "the upgrade restarts no service")
	shop.ship("upgraded")

	o.replace(nodes[0], o.previous)
	oldCLI.reads(nodes[0], "upgraded")
	o.run("cluster", "transfer-leader", nodes[0].Name, "--yes", "--endpoint", nodes[1].Endpoint())
	require.Equal(t, nodes[0], o.leader())
	oldCLI.store("downgraded")
	oldCLI.publish(nodes[0], "downgraded")
	shop.ship("downgraded")
	served = shop.served()
	o.replace(nodes[0], o.current)

	o.activate(nodes[0])
	oldCLI.store("activated")
	oldCLI.run("run", "submit", "--wait", "--label", o.Agents()[1].Name, "--", "true")
	require.Equal(t, served, shop.served(), "the activation restarts no service")
	shop.ship("activated")
	o.run("env", "rollback", "shop/production", "--wait")
	require.Contains(t, shop.served(), "downgraded ")
	shop.requireWhole(nodes[1])
	oldCLI.expect(0, "mixed", "release", "rollback", "app/stable", "--wait")
	for _, command := range []string{"cluster status", "cluster members", "agents list", "run list", "actors", "release list", "deploy status", "env status shop/production", "host list", "repo list", "token list"} {
		oldCLI.run(strings.Fields(command)...)
	}
	finish()
	for i, name := range []string{"before", "mixed", "upgraded", "downgraded", "activated"} {
		o.reads(nodes[i%len(nodes)], name)
		oldCLI.reads(nodes[i%len(nodes)], name)
	}
	published, err := o.CheckChannels(t.Context())
	require.NoError(t, err)
	require.Equal(t, 4, published, "the channel of the shop has no publisher")
	o.requireEveryJobRanOnce()
}
