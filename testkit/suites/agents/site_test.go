//go:build e2e

// This file sets up a fleet of one daemon, agents that are started as an operator does, and the CLI.

package agents

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const patience = 2 * time.Minute

// site is a test fleet that several subtests share. Each passes its own t to the methods.
type site struct {
	*fleet.Fleet
	binary string
}

// scratch is a directory whose path is short enough for sockets.
func scratch(t testing.TB) string {
	dir, err := os.MkdirTemp("", "fya")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}

func newSite(t testing.TB, forges ...string) *site {
	s := &site{binary: scenario.Binary(t)}
	var err error
	s.Fleet, err = fleet.Start(t.Context(), fleet.Options{Dir: scratch(t), Binary: s.binary, Nodes: 1, Agents: -1, Forges: forges})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Stop(context.Background())) })
	return s
}

// agent is a running agent, whose name is also one of its labels. Its key and its data directory, "data", are in dir.
type agent struct {
	*fleet.Process
	name, dir, binary string
	args              []string
}

func (s *site) agent(t testing.TB, name string, flags ...string) *agent {
	a := &agent{name: name, dir: scratch(t), binary: s.binary}
	a.args = append([]string{"agent", "--endpoints", s.Nodes()[0].AgentAddress(), "--dir", "data", "--slots", "4", "--grace", "0s", "--label", name}, flags...)
	issued, err := s.Authority().Issue(pki.Subject{Cluster: s.Cluster(), Kind: pki.KindAgent, ID: name}, pki.Validity{})
	require.NoError(t, err)
	_, _, err = issued.Write(a.dir, "agent")
	require.NoError(t, err)
	write(t, filepath.Join(a.dir, "ca.crt"), string(s.Authority().BundlePEM()))
	a.start(t)
	t.Cleanup(func() {
		a.stop(t)
		if log, _ := os.ReadFile(filepath.Join(a.dir, "agent.log")); t.Failed() {
			t.Logf("%s:\n%s", name, log)
		}
	})
	return a
}

func (a *agent) start(t testing.TB) {
	var err error
	a.Process, err = fleet.StartProcess(a.name, a.binary, a.args, nil, a.dir, filepath.Join(a.dir, "agent.log"))
	require.NoError(t, err)
}

func (a *agent) stop(t testing.TB) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	require.NoError(t, a.Stop(ctx))
}

// awaitFile waits until one of the agent's jobs has made a file in its working directory, and returns its path.
func (a *agent) awaitFile(t testing.TB, name string) (path string) {
	t.Helper()
	await(t, "a job makes "+name, func() bool {
		found, _ := filepath.Glob(filepath.Join(a.dir, "data", "work", "*", "job", name))
		path = append(found, "")[0]
		return path != ""
	})
	return path
}

func (s *site) try(t testing.TB, args ...string) (code int, out string) {
	var text bytes.Buffer
	ctx, cancel := context.WithTimeout(t.Context(), 10*patience)
	defer cancel()
	io := cli.IO{Out: &text, Err: &text, Environ: []string{"FORGEYARD_ENDPOINTS=" + s.Nodes()[0].Endpoint()}}
	return cli.Run(ctx, io, cli.Deps{}, args), text.String()
}

func (s *site) cli(t testing.TB, args ...string) string {
	t.Helper()
	code, out := s.try(t, args...)
	require.Zero(t, code, "forgeyard %s\n%s", strings.Join(args, " "), out)
	return out
}

// submit submits a run with a single job, named "it", that only agent a can take. The argument job holds the job's fields as YAML.
func (s *site) submit(t testing.TB, a *agent, job string, flags ...string) (id string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "ci.yaml")
	write(t, file, "jobs:\n  it:\n    labels: ["+a.name+"]\n    "+strings.ReplaceAll(strings.TrimSpace(job), "\n", "\n    ")+"\n")
	var run struct{ ID string }
	out := s.cli(t, append([]string{"run", "submit", file, "-o", "json"}, flags...)...)
	require.NoError(t, json.Unmarshal([]byte(out[strings.Index(out, "{"):]), &run), out)
	return run.ID
}

// ends waits for a run to end in a state, and returns its log followed by what `run show` prints.
func (s *site) ends(t testing.TB, id, state string) string {
	t.Helper()
	_, log := s.try(t, "run", "logs", "-f", id, "it")
	run, err := s.WaitRun(t.Context(), id)
	require.NoError(t, err)
	_, shown := s.try(t, "run", "show", id)
	require.Equal(t, state, strings.ToLower(string(run.State)), log+shown)
	return log + shown
}

func (s *site) succeeds(t testing.TB, a *agent, job string, flags ...string) string {
	t.Helper()
	return s.ends(t, s.submit(t, a, job, flags...), "succeeded")
}

func (s *site) fails(t testing.TB, a *agent, job string, flags ...string) string {
	t.Helper()
	return s.ends(t, s.submit(t, a, job, flags...), "failed")
}

func await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for begun := time.Now(); !ok(); <-time.After(20 * time.Millisecond) {
		require.Less(t, time.Since(begun), patience, what)
	}
}

func write(t testing.TB, file, content string) {
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
	require.NoError(t, os.WriteFile(file, []byte(content), 0o600))
}
