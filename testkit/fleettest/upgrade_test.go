// A fleet of the released commit is upgraded by the steps of docs/upgrades.md, under load.

package fleettest

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

const storingRun = `(name: %[1]q, jobs: [(name: "write", argv: ["sh", "-c", "echo log of %[1]s; echo file of %[1]s > out"], outputs: [(name: "out", path: "out")])])`

// store runs a job that leaves a log and an artifact.
func (o operator) store(name string) {
	file := filepath.Join(o.t.TempDir(), "run.ron")
	require.NoError(o.t, os.WriteFile(file, fmt.Appendf(nil, storingRun, name), 0o600))
	o.run("run", "submit", file, "--wait")
}

// reads requires that what store left can be read through one daemon.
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

func TestUpgradeFromTheReleasedCommit(t *testing.T) {
	dir, err := os.MkdirTemp("", "fyt")
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("logs are kept in %s", dir)
			return
		}
		require.NoError(t, os.RemoveAll(dir))
	})
	link, previous, current := filepath.Join(t.TempDir(), "forgeyard"), released.Binary(t), scenario.Binary(t)
	install := func(binary string) {
		require.NoError(t, os.RemoveAll(link))
		require.NoError(t, os.Symlink(binary, link))
	}
	install(previous)
	f, err := fleet.Start(t.Context(), fleet.Options{Dir: dir, Binary: link, Env: []string{fleet.CheapJobs}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Stop(context.Background())) })
	oldCLI, o := operator{t, f, previous}, operator{t, f, current}
	replace := func(n *fleet.Node, binary string) {
		install(binary)
		o.restart(n)
		o.await(n.Name+" is ready", func() bool { return n.Call(t.Context(), http.MethodGet, "/readyz", nil, nil) == nil })
	}
	leader := o.leader()
	nodes := append(slices.DeleteFunc(f.Nodes(), func(n *fleet.Node) bool { return n == leader }), leader)

	oldCLI.store("before")
	agent := f.Agents()[0] // an upgraded agent and CLI work with released daemons; the other agent stays as it is
	install(current)
	require.NoError(t, agent.Kill())
	require.NoError(t, agent.Start())
	o.run("run", "submit", "--wait", "--label", agent.Name, "--", "true")
	finish := o.requests()
	replace(nodes[0], current)
	o.store("mixed")
	replace(nodes[1], current)

	// A released member has no deployment participant.
	artifact := filepath.Join(t.TempDir(), "modules.tar")
	require.NoError(t, os.WriteFile(artifact, deploytest.Artifact("1"), 0o600))
	upgraded := []string{"--endpoint", nodes[0].Endpoint()}
	o.await("an upgraded daemon coordinates deployments", func() bool {
		text, _ := o.try(append(upgraded, "deploy", "status")...)
		return strings.Contains(text, ", epoch ")
	})
	refusal := o.expect(cli.ExitRefused, "FY-DEPLOY-002", append(upgraded, "deploy", "apply", artifact)...)
	require.Contains(t, strings.Join(strings.Fields(refusal), " "), leader.Name+": it has no deployment participant")
	for _, command := range []string{"members", "versions", "doctor"} {
		text, _ := o.try(append(upgraded, "cluster", command)...)
		require.Contains(t, strings.Join(strings.Fields(text), " "), "feature version 2 is held back by "+leader.Name+" (build "+features.PreviousRelease+")")
	}

	replace(nodes[2], current)
	o.store("upgraded")

	replace(nodes[0], previous)
	oldCLI.reads(nodes[0], "upgraded")
	o.expect(0, "older build", "cluster", "transfer-leader", nodes[0].Name, "--yes", "--endpoint", nodes[1].Endpoint())
	require.Equal(t, nodes[0], o.leader())
	oldCLI.store("downgraded")
	replace(nodes[0], current)

	o.expect(0, "feature version: 0 -> 2", "cluster", "activate", "--yes")
	oldCLI.store("activated")
	oldCLI.run("run", "submit", "--wait", "--label", f.Agents()[1].Name, "--", "true")
	for _, command := range []string{"cluster status", "cluster members", "agents list", "run list", "actors"} {
		oldCLI.run(strings.Fields(command)...)
	}
	finish()
	for i, name := range []string{"before", "mixed", "upgraded", "downgraded", "activated"} {
		o.reads(nodes[i%len(nodes)], name)
		oldCLI.reads(nodes[i%len(nodes)], name)
	}
	require.NoError(t, f.WaitTerminal(t.Context()))
	verdict, err := f.Check(t.Context())
	require.NoError(t, err)
	require.Empty(t, verdict.Problems())
	require.Equal(t, verdict.Submitted, verdict.Succeeded)
	require.Equal(t, verdict.Submitted, verdict.LeasesMade, "no job was leased twice")
}
